package input

import (
	"errors"
	"strings"
	"time"
)

var errMoment = errors.New("want a time such as 14:05, 2026-12-20 14:05, 2026-12-20T14:05Z, yesterday or 2h ago")

// Moment reads a time in the past, as people name it. Without a zone it has that of now. A time of day is the last one that
// has passed. The result is the end of the last unit: 14:05 is just before 14:06, and a date is the end of that day.
// A time that occurs twice when the clocks change is the earlier one.
func Moment(text string, now time.Time) (time.Time, error) {
	text = strings.ToUpper(strings.TrimSpace(text))
	if ago, err := Duration(strings.TrimSuffix(strings.TrimPrefix(strings.ToLower(text), "-"), "ago")); err == nil && ago > 0 {
		return now.Add(-ago), nil
	}
	switch rest, yesterday := strings.CutPrefix(text, "YESTERDAY"); {
	case text == "NOW":
		return now, nil
	case yesterday:
		text = now.AddDate(0, 0, -1).Format(time.DateOnly) + rest
	}
	if local, ok := strings.CutSuffix(text, "UTC"); ok {
		text = local + "Z"
	}
	text = strings.NewReplacer("T", "", "_", "", " ", "").Replace(text)
	if day, err := time.ParseInLocation(time.DateOnly, text, now.Location()); err == nil {
		return day.AddDate(0, 0, 1).Add(-1), nil
	}
	if t, unit, ok := dateAndTime(text, now.Location()); ok {
		return t.Add(unit - 1), nil
	}
	for _, days := range []int{1, 0, -1, -2} { // the zone of the text may have another date
		if t, unit, ok := dateAndTime(now.AddDate(0, 0, days).Format(time.DateOnly)+text, now.Location()); ok && !t.After(now) {
			return t.Add(unit - 1), nil
		}
	}
	return time.Time{}, errMoment
}

// dateAndTime reads a date with a time right behind it.
func dateAndTime(text string, zone *time.Location) (t time.Time, unit time.Duration, ok bool) {
	for layout, unit := range map[string]time.Duration{"15:04": time.Minute, "15:04:05": time.Second} {
		for _, offset := range []string{"Z07:00", "Z0700"} {
			if t, err := time.Parse(time.DateOnly+layout+offset, text); err == nil {
				return t, unit, true
			}
		}
		if t, err := time.ParseInLocation(time.DateOnly+layout, text, zone); err == nil {
			if before := t.Add(-time.Hour); before.Format(time.DateTime) == t.Format(time.DateTime) {
				t = before
			}
			return t, unit, true
		}
	}
	return time.Time{}, 0, false
}
