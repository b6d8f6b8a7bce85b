package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

func TestNothingThatATerminalObeysIsPrinted(t *testing.T) {
	for text, want := range map[string]string{
		"chunk-1":                    "chunk-1",
		"Größe 大きさ":                  "Größe 大きさ",
		"می\u200cخواهم":              "می\u200cخواهم",
		"\U0001f468\u200d\U0001f469": "\U0001f468\u200d\U0001f469",
		"a\x1b[2Jb":                  `"a\x1b[2Jb"`,
		"two\nlines":                 `"two\nlines"`,
		"latin \xe9":                 `"latin \xe9"`,
		"csi \u009b2J":               `"csi \u009b2J"`,
		"turned \u202etxt":           `"turned \u202etxt"`,
	} {
		if got := Printable(text); got != want {
			t.Errorf("%q is shown as %s, want %s", text, got, want)
		}
	}
	var out strings.Builder
	w := Terminal(Terminal(&out))
	text := "a\tb\n\x1b[2J \xff \u009b \u202e é\r\n"
	if n, err := w.Write([]byte(text)); n != len(text) || err != nil {
		t.Errorf("%d of %d bytes, %v", n, len(text), err)
	}
	if want := "a\tb\n" + `\x1b[2J \xff \u009b \u202e é\r` + "\n"; out.String() != want {
		t.Errorf("%q, want %q", out.String(), want)
	}
	if Raw(w) != &out || Raw(&out) != &out {
		t.Error("the raw writer is another one")
	}
}

func TestJSONStaysExact(t *testing.T) {
	text := "\x1b \x7f \u009b \u202e \U000e0041 é \""
	raw, err := json.Marshal(text)
	if err != nil {
		t.Fatal(err)
	}
	safe := JSON(raw)
	for _, r := range string(safe) {
		if hidden(r) {
			t.Errorf("%q has %q in it", safe, r)
		}
	}
	var got string
	if err := json.Unmarshal(safe, &got); err != nil || got != text {
		t.Errorf("%q became %q, %v", text, got, err)
	}
	if Bytes("é") != nil || string(Bytes("\xe9")) != "\xe9" {
		t.Error("bytes are for what is not UTF-8")
	}
}

func TestHelpShowsNoDefaultThatIsNothing(t *testing.T) {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.Duration("wait", 0, "")
	f.Duration("age", time.Minute, "")
	f.Bool("yes", false, "")
	f.Int("count", 0, "")
	f.Float64("rate", 2, "")
	f.String("listen", "", "")
	f.StringSlice("dir", nil, "")
	want := f.FlagUsages()
	ReadsAddress(f, "listen")
	Reads(f, "dir", func(text string) (string, error) { return text, nil })
	ReadAll(f)
	if got := f.FlagUsages(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestFlagsTakeAllFormsOfTheirType(t *testing.T) {
	t.Setenv("DFS_WAIT", "5 minutes")
	t.Setenv("DFS_YES", "on")
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	wait, age := f.Duration("wait", 0, ""), f.Duration("age", time.Second, "")
	yes, count, small, rate := f.Bool("yes", false, ""), f.Int("count", 0, ""), f.Uint32("small", 0, ""), f.Float64("rate", 0, "")
	listen := f.String("listen", ":7400", "")
	ReadsAddress(f, "listen")
	ReadAll(f)
	ReadAll(f)
	if err := f.Parse([]string{"--age", "1 day", "--count= 3", "--small=0x10", "--rate", " 2.5 ", "--listen=http://10.0.0.1/"}); err != nil {
		t.Fatal(err)
	}
	if err := BindEnv(f); err != nil {
		t.Fatal(err)
	}
	if *wait != 5*time.Minute || *age != 24*time.Hour || !*yes || *count != 3 || *small != 16 || *rate != 2.5 || *listen != "10.0.0.1:7400" {
		t.Error(*wait, *age, *yes, *count, *small, *rate, *listen)
	}
	if f.Lookup("age").Value.Type() != "duration" {
		t.Error("the type of a flag has changed")
	}
	for _, wrong := range []string{"--wait=soon", "--count=many", "--count=1.5", "--small=-1", "--small=4294967296", "--rate=NaN", "--rate=Inf", "--yes=perhaps", "--listen=a/b"} {
		if err := f.Parse([]string{wrong}); err == nil || !strings.Contains(err.Error(), "want ") {
			t.Errorf("%s: %v", wrong, err)
		}
	}
	t.Setenv("DFS_COUNT", "many")
	f.Lookup("count").Changed = false
	if err := BindEnv(f); err == nil || err.Error() != "DFS_COUNT=many: want a whole number, for example 3" {
		t.Error(err)
	}
}

func TestErrorsForPeople(t *testing.T) {
	text := "masters dfs1-ib: rpc error: code = PermissionDenied desc = DFS1-" + strings.Repeat("AB", 20) + "\n" + strings.Repeat("CD", 18) + "@a"
	if got := Plain(text); got != "masters dfs1-ib: TOKEN@a" {
		t.Errorf("got %q", got)
	}
	for zone, warns := range map[string]bool{"": false, "Asia/Tokyo": false, ":/etc/localtime": false, "JST-9": true} {
		if t.Setenv("TZ", zone); (ZoneNote() != "") != warns {
			t.Errorf("TZ=%s: %q", zone, ZoneNote())
		}
	}
}
