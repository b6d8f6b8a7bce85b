package row

// Failing is a reader of rows that has only an error.
type Failing struct{ Err error }

// Get fails.
func (f Failing) Get([]byte) ([]byte, error) { return nil, f.Err }

// Scan fails.
func (f Failing) Scan(_, _ []byte, _ func(k, v []byte) (bool, error)) error { return f.Err }

// Last fails.
func (f Failing) Last(_, _ []byte) (k, v []byte, err error) { return nil, nil, f.Err }
