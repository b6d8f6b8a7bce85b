package meta

// FailureOf returns an error unless it is a verdict.
func FailureOf(err error) error {
	if err == nil || IsVerdict(err) {
		return nil
	}
	return err
}
