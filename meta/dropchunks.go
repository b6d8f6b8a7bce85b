package meta

import "dfs/meta/row"

// apply drops the records of sealed chunks without live bytes. Their servers delete the chunks after their next
// report.
func (o *DropChunks) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	var rep Reply
	for _, id := range o.Chunks {
		c, err := tx.v.chunk(id)
		if err != nil {
			return Reply{}, err
		}
		if c == nil || !c.Droppable {
			continue
		}
		for _, k := range [...][]byte{row.Key1(row.KindChunk, uint64(id)), row.Key1(row.KindDroppable, uint64(id))} {
			if err := tx.t.Delete(k); err != nil {
				return Reply{}, err
			}
		}
		if err := tx.countGroup(id, -1); err != nil {
			return Reply{}, err
		}
		tx.counts.Records--
		rep.Dropped = append(rep.Dropped, id)
	}
	return rep, nil
}
