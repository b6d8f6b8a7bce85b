package object

// StaleTags ends the stored tags of an object whose data a mount has changed since they were set. The tags are the query of
// a URL, whose parsers pass over it.
const StaleTags = "&"
