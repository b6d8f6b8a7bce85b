package input

import (
	"strings"
	"testing"
	"time"
)

// each compares the results of a reader. If want is "", the result has to be an error with an example.
func each[T comparable](t *testing.T, read func(string) (T, error), want map[string]T, wrong ...string) {
	t.Helper()
	for text, want := range want {
		if got, err := read(text); err != nil || got != want {
			t.Errorf("%q is %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range wrong {
		if got, err := read(text); err == nil || !strings.HasPrefix(err.Error(), "want ") && !strings.Contains(err.Error(), "write ") && !strings.Contains(err.Error(), "want ") {
			t.Errorf("%q is %v, %v; want an error that says what is accepted", text, got, err)
		}
	}
}

func TestSizeInAllForms(t *testing.T) {
	each(t, Size, map[string]int64{
		"0": 0, "4096": 4096, " 4096 ": 4096, "+1K": 1 << 10, "-0": 0, "4k": 4 << 10, "64M": 64 << 20, "64m": 64 << 20, "64MB": 64 << 20, "64mb": 64 << 20,
		"64MiB": 64 << 20, "64 MiB": 64 << 20, "64\u00a0MiB": 64 << 20, "64Mi": 64 << 20, "64 megabytes": 64 << 20, "1 Mebibyte": 1 << 20, "512 bytes": 512, "512B": 512,
		"1.5G": 3 << 29, "0.5 TiB": 1 << 39, "1P": 1 << 50, "7E": 7 << 60, "007K": 7 << 10,
	}, "", " ", "M", "-1", "-1M", "--1", "many", "12X", "1,5G", "1,000", "1.2.3", "1.5", ".", "64Mbit", "8E", "99999999T", "0x10", "1e6", "1/2", "64 M M", strings.Repeat("9", 100))
}

func TestRateInAllForms(t *testing.T) {
	each(t, Rate, map[string]int64{"64MB/s": 64 << 20, "64 MiB/s": 64 << 20, "64M /S": 64 << 20, "64MiB": 64 << 20, "64mb": 64 << 20, "100 B/s": 100, "1G per second": 1 << 30},
		"64Mb/s", "64mb/s", "/s", "64M/h", "-1M")
	each(t, Rate, map[string]int64{
		"1Gbit": 125e6, "1 gbit/s": 125e6, "64Mbps": 8e6, "2.5 Gbps": 3125e5, "10 megabits per second": 125e4, "8Mibit": 1 << 20, "800 bit/s": 100, "64MBps": 64 << 20, "0Gbit": 0,
	}, "Gbit", "-1Gbit", "1Xbit", "1bit", "99999Ebit", "1Gbit/h")
	each(t, CountRate, map[string]int64{"300": 300, "2k/s": 2000, "2,000 per second": 2000}, "/s", "0.5", "300/min", "-1")
}

func TestDurationInAllForms(t *testing.T) {
	const day = 24 * time.Hour
	each(t, Duration, map[string]time.Duration{
		"0": 0, "10s": 10 * time.Second, "1h30m": 90 * time.Minute, "1.5h": 90 * time.Minute, "-5m": -5 * time.Minute, "250ms": 250 * time.Millisecond, "5µs": 5 * time.Microsecond,
		"5 minutes": 5 * time.Minute, "5 Min": 5 * time.Minute, "1 day": day, "1d": day, "2D": 2 * day, "2 weeks": 14 * day, "1d12h": 36 * time.Hour, "1H30M": 90 * time.Minute,
		"1 hour 30 minutes": 90 * time.Minute, "1 hour, 30 minutes": 90 * time.Minute, "1 hour and 30 minutes": 90 * time.Minute, " 30 sec ": 30 * time.Second, "0.5 days": 12 * time.Hour,
		"-2 days": -2 * day, "100 MS": 100 * time.Millisecond,
	}, "", " ", "-", "30", "soon", "5 parsecs", "1:30", "5M", "1 month", "1 year", "and", "1h and", "1h -5m", "h", "1000000 days", "99999999999999999999h", "NaN", "1.2.3h")
}

func TestTimeInAllForms(t *testing.T) {
	noon := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC).Unix()
	each(t, func(text string) (int64, error) { m, err := Time(text); return m.Unix(), err }, map[string]int64{
		"2026-01-31T12:00:00Z": noon, "2026-01-31 12:00:00Z": noon, "2026-01-31 12:00 UTC": noon, "2026-01-31t13:00:00+01:00": noon, "2026-01-31T13:00:00+0100": noon,
		"2026-01-31 13:00:00 +0100": noon, " 2026-01-31T12:00Z\n": noon,
	}, "", "tomorrow", "2026-01-31", "2026-01-31 12:00:00", "31.01.2026 12:00Z", "01/02/2026 12:00Z")
}

func TestAddressInAllForms(t *testing.T) {
	each(t, func(text string) (string, error) { return Address(text, 7400) }, map[string]string{
		"10.0.0.1": "10.0.0.1:7400", "10.0.0.1:7500": "10.0.0.1:7500", " host ": "host:7400", "http://10.0.0.1:7400/": "10.0.0.1:7400", "HTTP://host": "host:7400",
		"tcp://[::1]:7500": "[::1]:7500", "[fe80::1%eth0]": "[fe80::1%eth0]:7400", "[::1]": "[::1]:7400",
		"fe80::1": "[fe80::1]:7400", "2001:db8::10:5": "[2001:db8::10:5]:7400", "1:2:3:4:5:6:7:7400": "[1:2:3:4:5:6:7:7400]:7400", "::ffff:10.0.0.1": "[::ffff:10.0.0.1]:7400",
		"a:07500": "a:7500",
	}, "", ":7400", "http://", "https://10.0.0.1:7400", "ftp://a", "::1:7400", "fe80::1::2", "a:b:c", "[::1", "[::1]7400", "[]:1", "a:0", "a:70000", "a:-1", "a:no-such-port", "a/b", "/dev/sda1",
		"user@host", "a:7400?x", "two words", "10.0.0.1:7400,10.0.0.2")
}

func TestAddressesAreSeparatedInAnyWay(t *testing.T) {
	list := func(text string) (string, error) {
		all, err := Addresses(text, 7400)
		return strings.Join(all, " "), err
	}
	each(t, list, map[string]string{
		"": "", "a": "a:7400", "a, b:1;c\r\n": "a:7400 b:1 c:7400", "\ufeffa\nb\n": "a:7400 b:7400", "a,a:7400,": "a:7400", "http://a:1/, http://b:2/": "a:1 b:2", "a,fe80::1": "a:7400 [fe80::1]:7400",
	}, "a,b/c", "a,::1:7400")
}

func TestListenInAllForms(t *testing.T) {
	each(t, func(text string) (string, error) { return Listen(text, ":7400") }, map[string]string{
		"": "", ":7400": ":7400", "7500": ":7500", "*:7500": ":7500", "*": ":7400", "127.0.0.1": "127.0.0.1:7400", "127.0.0.1:0": "127.0.0.1:0", "[::]:7401": "[::]:7401",
		"http://10.0.0.1:7400/": "10.0.0.1:7400", "localhost:": "localhost:", "[::1]": "[::1]:7400", "::1": "[::1]:7400",
	}, "::1:7400", "a:b", "a/b", "https://a", "a:70000")
	each(t, func(text string) (string, error) { return Listen(text, "127.0.0.1:7580") }, map[string]string{
		"7600": "127.0.0.1:7600", ":7600": ":7600", "*": ":7580", "10.0.0.1": "10.0.0.1:7580",
	})
	each(t, func(text string) (string, error) { return Listen(text, "") }, map[string]string{"7600": ":7600", "10.0.0.1": "10.0.0.1:"})
}

func TestWordsInAnyCase(t *testing.T) {
	each(t, Bool, map[string]bool{"true": true, "1": true, "T": true, "Yes": true, " on ": true, "FALSE": false, "0": false, "no": false, "off": false}, "", "maybe", "2")
	each(t, func(text string) (string, error) { return Word(text, "table", "wide", "json") }, map[string]string{"json": "json", " JSON ": "json"}, "", "xml", "js")
}

func FuzzInput(f *testing.F) {
	for _, text := range []string{"1.5G", "1d12h", "64MB/s", "[::1]:7400", "http://a/", "2026-01-31 12:00Z"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if n, err := Rate(text); err == nil && n < 0 {
			t.Errorf("%q is %d bytes a second", text, n)
		}
		if d, err := Duration(text); err == nil {
			if again, err := Duration(d.String()); err != nil || again != d {
				t.Errorf("%q is %v, which is %v, %v", text, d, again, err)
			}
		}
		if a, err := Address(text, 7400); err == nil {
			if again, err := Address(a, 1); err != nil || again != a {
				t.Errorf("%q is %q, which is %q, %v", text, a, again, err)
			}
		}
		if a, err := Listen(text, ":7400"); err == nil {
			if again, err := Listen(a, ":1"); err != nil || again != a {
				t.Errorf("%q is %q to listen on, which is %q, %v", text, a, again, err)
			}
		}
		_, _ = Time(text)
	})
}
