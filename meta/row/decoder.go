package row

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"dfs"
)

// Version is the first byte of every row. A change of a row's format that an older program could misread takes
// the next number for that row.
const Version = 1

var errTruncated = errors.New("row is cut short")

// decoder reads a row from front to back. After the first error it returns zeros, and Done returns the error.
type decoder struct {
	Left []byte
	What string
	Err  error
}

// Decode begins a row, and checks its version.
func Decode(what string, b []byte) decoder {
	d := decoder{Left: b, What: what}
	if v := d.Byte(); d.Err == nil && v != Version {
		d.Err = fmt.Errorf("format version %d, this program knows version %d only", v, Version)
	}
	return d
}

// Fail ends the row with an error.
func (d *decoder) Fail(err error) {
	if d.Err == nil {
		d.Err = err
	}
	d.Left = nil
}

// Byte reads one byte.
func (d *decoder) Byte() byte {
	if len(d.Left) == 0 {
		d.Fail(errTruncated)
		return 0
	}
	c := d.Left[0]
	d.Left = d.Left[1:]
	return c
}

// Uvarint reads an unsigned number.
func (d *decoder) Uvarint() uint64 {
	v, n := binary.Uvarint(d.Left)
	if n <= 0 {
		d.Fail(errTruncated)
		return 0
	}
	d.Left = d.Left[n:]
	return v
}

// Uvarint32 reads an unsigned number of 32 bits.
func (d *decoder) Uvarint32() uint32 {
	v := d.Uvarint()
	if v > 1<<32-1 {
		d.Fail(fmt.Errorf("number %d does not fit in 32 bits", v))
		return 0
	}
	return uint32(v)
}

// Varint reads a signed number.
func (d *decoder) Varint() int64 {
	v, n := binary.Varint(d.Left)
	if n <= 0 {
		d.Fail(errTruncated)
		return 0
	}
	d.Left = d.Left[n:]
	return v
}

// Fixed64 reads eight bytes, big-endian.
func (d *decoder) Fixed64() uint64 {
	if len(d.Left) < 8 {
		d.Fail(errTruncated)
		return 0
	}
	v := binary.BigEndian.Uint64(d.Left)
	d.Left = d.Left[8:]
	return v
}

// String reads a length and that many bytes, up to a limit.
func (d *decoder) String(limit int) string {
	n := d.Uvarint()
	if n > uint64(limit) {
		d.Fail(fmt.Errorf("string of %d bytes, at most %d expected", n, limit))
		return ""
	}
	if n > uint64(len(d.Left)) {
		d.Fail(errTruncated)
		return ""
	}
	s := string(d.Left[:n])
	d.Left = d.Left[n:]
	return s
}

// Rest reads all that is left.
func (d *decoder) Rest() []byte {
	b := bytes.Clone(d.Left)
	d.Left = nil
	return b
}

// Time reads seconds and nanoseconds.
func (d *decoder) Time() dfs.Time {
	t := dfs.Time{Sec: d.Varint(), Nsec: d.Uvarint32()}
	if t.Nsec >= 1e9 {
		d.Fail(fmt.Errorf("%d nanoseconds in a time", t.Nsec))
	}
	return t
}

// Count reads the length of a list whose items take at least itemBytes each. So a broken row cannot ask for more
// memory than it has bytes.
func (d *decoder) Count(itemBytes int) int {
	n := d.Uvarint()
	if n > uint64(len(d.Left)/itemBytes) {
		d.Fail(errTruncated)
		return 0
	}
	return int(n)
}

// Done returns the first error, also when bytes are left.
func (d *decoder) Done() error {
	if d.Err == nil && len(d.Left) != 0 {
		d.Err = fmt.Errorf("%d bytes after its end", len(d.Left))
	}
	if d.Err != nil {
		return fmt.Errorf("meta: %s row: %w", d.What, d.Err)
	}
	return nil
}
