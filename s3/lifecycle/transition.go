package lifecycle

import (
	"slices"
	"time"
)

// transitionMin is the size below which objects stay, unless the filter has sizes of its own. That is Amazon's default.
const transitionMin = 128 << 10

// Transition moves objects to a storage class. One for old versions has the Noncurrent fields.
type Transition struct {
	Days                    *int
	Date                    *string
	NoncurrentDays          *int
	NewerNoncurrentVersions int `xml:",omitempty"`
	StorageClass            string
}

// Age returns the days after which objects move; 0 with a date.
func (t *Transition) Age() int {
	for _, days := range []*int{t.Days, t.NoncurrentDays} {
		if days != nil {
			return *days
		}
	}
	return 0
}

// From returns the time from which all current objects move, or zero.
func (t *Transition) From() (date time.Time) {
	if t.Date != nil {
		date, _ = time.Parse(time.RFC3339, *t.Date) // zero says it
	}
	return date
}

// Transitions returns those for current objects, or those for old versions.
func (r *Rule) Transitions(old bool) []*Transition {
	if old {
		return r.NoncurrentVersionTransition
	}
	return r.Transition
}

func (r *Rule) transitions() []*Transition {
	return slices.Concat(r.Transition, r.NoncurrentVersionTransition)
}

// A transition without days has 0, because some clients leave that number out.
func (r *Rule) checkTransitions() error {
	for _, t := range r.transitions() {
		switch {
		case t.Days != nil && t.Date != nil:
			return malformed("Days and Date exclude each other.")
		case t.Date != nil && !isMidnight(t.From()):
			return invalid("Want a Date at midnight UTC, such as 2030-01-01T00:00:00Z.")
		case min(t.Age(), t.NewerNoncurrentVersions) < 0 || max(t.Age(), t.NewerNoncurrentVersions) > daysMax:
			return invalid("Want numbers of days and versions from 0 to 100000.")
		}
	}
	return nil
}

func isMidnight(date time.Time) bool {
	return !date.IsZero() && date.Truncate(24*time.Hour).Equal(date)
}

// Moves reports whether an object is large enough for the rule's transitions.
func (r *Rule) Moves(size int64) bool {
	for f := r.Filter; f != nil; f = f.And {
		if f.ObjectSizeGreaterThan != nil || f.ObjectSizeLessThan != nil {
			return size > 0
		}
	}
	return size >= transitionMin
}

// StorageClasses lists the targets of all transitions. c may be nil.
func (c *Config) StorageClasses() (names []string) {
	for i := 0; c != nil && i < len(c.Rules); i++ {
		for _, t := range c.Rules[i].transitions() {
			names = append(names, t.StorageClass)
		}
	}
	return names
}
