package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"unicode/utf8"

	"dfs/internal/host/mountinfo"
)

// Flags of the daemons, without those that describe the program. The tests of the daemons compare them.
const (
	sharedFlags = "admin-listen admin-open advertise dir gossip-advertise gossip-listen host listen log-level name reserve zone "
	masterFlags = sharedFlags + "backup-every bootstrap expected format-level insecure join memory on-health page-certificate page-listen peers repair-after secure session-ttl snapshot-every"
	chunkFlags  = sharedFlags + "class key-dir masters on-system-disk repair-rate scrub-every scrub-rate unmounted weight"
	s3Flags     = "admin-listen admin-open advertise browser-endpoint browser-listen cors-origins dir domain host listen log-level masters op-timeout plain-http region tls-certificate trim-slashes trusted-proxies uploads-idle"
	mirrorFlags = "dir host log-level masters"
)

// Names returns the variables that the daemon of the service reads.
func (s Service) Names() (names []string) {
	for flag := range strings.FieldsSeq(s.flags) {
		names = append(names, "DFS_"+strings.ToUpper(strings.ReplaceAll(flag, "-", "_")))
	}
	slices.Sort(names)
	return names
}

// Public returns the settings without the values that may be secret: the URL of a web hook, and all that dfs does not know.
func (s Service) Public(v Variables) Variables {
	out := maps.Clone(v)
	for name := range out {
		if name == "DFS_ON_HEALTH" || !slices.Contains(s.Names(), name) {
			out[name] = "..."
		}
	}
	return out
}

// otherVariables are read by Go's runtime and libraries, or by the programs of hooks.
var otherVariables = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// Check returns an error for each mistake in the settings of the service, with its file and line.
func (s Service) Check(ctx context.Context) error {
	text, err := readSettings(s.Settings)
	if err != nil {
		return err
	}
	var errs []error
	lineOf, values, n := map[string]int{}, Variables{}, 0
	for line := range strings.Lines(text) {
		n++
		if cause := s.mistake(line); cause != "" {
			errs = append(errs, fmt.Errorf("%s:%d: %s", s.Settings, n, cause))
		}
		name, value := variableOf(line)
		if before, again := values[name]; again && before != value {
			errs = append(errs, fmt.Errorf("%s:%d: systemd ignores this line, because line %d sets %.64s again: keep one, and separate several values by commas", s.Settings, lineOf[name], n, name))
		}
		lineOf[name], values[name] = n, value
	}
	for _, name := range s.Names() {
		if cause := s.unusable(ctx, name, values); cause != "" {
			errs = append(errs, fmt.Errorf("%s:%d: %s", s.Settings, lineOf[name], cause))
		}
	}
	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	return s.checkValues(ctx, lineOf)
}

// mistake says why systemd would not pass on what a line seems to say; empty if it would.
func (s Service) mistake(line string) string {
	line = strings.TrimSpace(line)
	name, value, assigns := strings.Cut(line, "=")
	name, value = strings.TrimSpace(name), strings.TrimSpace(value)
	upper := strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
	quoted := value != "" && (value[0] == '"' || value[0] == '\'')
	switch {
	case !utf8.ValidString(line) || strings.ContainsRune(line, 0):
		return "the file is not UTF-8: save it as UTF-8"
	case strings.HasPrefix(line, "\ufeff"):
		return "the line begins with a byte order mark: save the file as UTF-8 without one"
	case strings.HasSuffix(line, `\`):
		return "the backslash at the end makes the next line a part of this one: remove it"
	case line == "" || line[0] == '#' || line[0] == ';':
	case !assigns:
		return "want NAME=VALUE"
	case strings.HasPrefix(name, "export ") || strings.HasPrefix(name, "export\t"):
		return "systemd ignores a line with 'export': remove that word"
	case quoted && (len(value) < 2 || value[len(value)-1] != value[0]):
		return "the value of " + name + " does not end with its quote: put a comment on a line of its own"
	case !quoted && (strings.Contains(value, " #") || strings.Contains(value, "\t#")):
		return "the comment counts as a part of the value of " + name + ": put it on a line of its own"
	case strings.HasPrefix(name, "DFS_") && !strings.HasPrefix(value, "'") && expansion.MatchString(value):
		return "systemd replaces no variable or command in the value of " + name + ": write the value itself, in single quotes if it has a $"
	case slices.Contains(s.Names(), name), slices.Contains(environment, name):
	case slices.Contains(s.Names(), upper):
		return "write " + name + " as " + upper
	case slices.Contains(s.Names(), "DFS_"+strings.TrimLeft(upper, "_")) && upper != "HOST" && upper != "NAME":
		return "write " + name + " as DFS_" + strings.TrimLeft(upper, "_")
	case strings.HasPrefix(upper, "DFS_"):
		return fmt.Sprintf("%s has no setting %.64s%s", s.Unit, name, s.nearest(upper))
	case !otherVariables.MatchString(name):
		return "this is no name of a variable"
	}
	return ""
}

// expansion matches what a shell would replace.
var expansion = regexp.MustCompile("(^|[^\\\\])(\\$[A-Za-z_{(]|`)")

// unusable says why the daemon cannot use the value of a variable on this machine; empty if it can.
func (s Service) unusable(ctx context.Context, name string, v Variables) string {
	paths := []string{v[name]}
	switch name {
	case "DFS_LISTEN", "DFS_GOSSIP_LISTEN", "DFS_ADMIN_LISTEN", "DFS_PAGE_LISTEN":
		host, _, err := net.SplitHostPort(v[name])
		if err != nil {
			host = v[name]
		}
		if ip := net.ParseIP(host); ip != nil && !ip.IsUnspecified() {
			l, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip})
			if err == nil {
				l.Close()
			} else if errors.Is(err, syscall.EADDRNOTAVAIL) {
				return host + " is no address of this machine"
			}
		}
		return ""
	case "DFS_DIR":
		paths = v.Folders() // the server starts without one that it cannot read
	case "DFS_KEY_DIR", "DFS_PAGE_CERTIFICATE", "DFS_TLS_CERTIFICATE", "DFS_ON_HEALTH":
	default:
		return ""
	}
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return !filepath.IsAbs(p) }) {
		if folder := s.hides(ctx, mountinfo.Resolve(path)); folder != "" {
			return fmt.Sprintf("the service cannot see %s, because systemd hides %s from it: choose another folder", path, folder)
		}
		if strings.HasSuffix(name, "_CERTIFICATE") && deniesDaemon("-r", path) {
			return "the user dfs cannot read " + path
		}
	}
	return ""
}

// hides returns the folder above a path that the unit hides; empty if there is none. An admin may have changed the unit.
func (s Service) hides(ctx context.Context, path string) string {
	for folder, option := range map[string]string{"/home": "ProtectHome", "/root": "ProtectHome", "/run/user": "ProtectHome", "/tmp": "PrivateTmp", "/var/tmp": "PrivateTmp"} {
		if within(path, folder) && s.property(ctx, option) == "yes" && s.property(ctx, "BindPaths")+s.property(ctx, "BindReadOnlyPaths") == "" {
			return folder
		}
	}
	return ""
}

// environment has the variables of dfs that are no flags.
var environment = []string{"DFS_CERTIFICATE", "DFS_CERTIFICATE_DIR"}

// nearest names the setting that has nearly the same letters as a name.
func (s Service) nearest(name string) string {
	best, least := "", 3
	for _, known := range s.Names() {
		surplus := map[rune]int{}
		for _, r := range known {
			surplus[r]++
		}
		for _, r := range name {
			surplus[r]--
		}
		distance := 0
		for _, n := range surplus {
			distance += max(n, -n)
		}
		if distance < least {
			best, least = "; did you mean "+known+"?", distance
		}
	}
	return best
}

// checkValues has the daemon's program read the settings.
func (s Service) checkValues(ctx context.Context, lineOf map[string]int) error {
	settings, err := ReadVariables(s.Settings)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, s.Program(), "--check")
	cmd.Env = []string{}
	for name, value := range settings {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	out, err := cmd.CombinedOutput()
	if err == nil {
		return nil
	}
	cause, _, _ := strings.Cut(strings.TrimPrefix(string(out), s.Program()+": "), "\n")
	word := firstSetting.FindStringSubmatch(cause)
	if word != nil {
		if n := lineOf["DFS_"+strings.ToUpper(strings.ReplaceAll(word[1], "-", "_"))]; n > 0 {
			return fmt.Errorf("%s:%d: %s", s.Settings, n, cause)
		}
	}
	return fmt.Errorf("%s: %s", s.Settings, cmp.Or(cause, err.Error()))
}

// firstSetting matches the flag or the variable that an error begins with.
var firstSetting = regexp.MustCompile(`^(?:--|DFS_)([\w-]+)`)
