package chunk

import "time"

// Disk is the state of a data folder.
type Disk struct {
	Dir         string
	State       string // ok, full, read-only, failing, hung, unreadable
	Total, Free uint64 // bytes, without the reserves
}

// Disks lists the data folders. It asks no disk, so it does not hang.
func (s *Store) Disks() (list []Disk) {
	for _, v := range s.volumes {
		total := v.total.Load()
		d := Disk{Dir: v.dir, Total: total - min(v.reserved(), total)}
		switch {
		case v.hung.Load():
			d.State = "hung"
		case v.failed.Load(), v.broken.Load():
			d.State = "unreadable"
		case v.frozen.Load():
			d.State = "read-only"
		case v.refuses(time.Now()):
			d.State = "failing"
		case v.spare() <= 0:
			d.State = "full"
		default:
			d.State, d.Free = "ok", uint64(max(v.spare(), 0))
		}
		list = append(list, d)
	}
	for _, dir := range s.broken {
		list = append(list, Disk{Dir: dir, State: "unreadable"})
	}
	return list
}

// Dirs lists the data folders whose disks can be read, in the order of Config.Dirs. Those that take writes come first.
func (s *Store) Dirs() []string {
	var works, reads []string
	for _, v := range s.volumes {
		if v.works() {
			works = append(works, v.dir)
		} else if v.reads() {
			reads = append(reads, v.dir)
		}
	}
	return append(works, reads...)
}
