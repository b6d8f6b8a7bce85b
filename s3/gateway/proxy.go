package gateway

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// This file finds out where a request comes from. Behind a proxy, each connection has the address of the proxy, which is in the
// inner network. The proxy names the client in a header, but any client can send such a header too.

// Proxies is the networks of the proxies whose headers the gateway believes.
type Proxies []netip.Prefix

// ParseProxies reads addresses and networks, separated by commas or spaces.
func ParseProxies(text string) (list Proxies, _ error) {
	for word := range strings.FieldsFuncSeq(text, func(c rune) bool { return c == ',' || unicode.IsSpace(c) }) {
		network, err := netip.ParsePrefix(word)
		if one, notOne := netip.ParseAddr(word); notOne == nil {
			network, err = one.Unmap().Prefix(one.Unmap().BitLen())
		}
		if err != nil || network.Addr().Is4In6() {
			return nil, fmt.Errorf("%q: want an address or a network, such as 10.0.0.5 or 10.0.1.0/24", word)
		}
		list = append(list, network)
	}
	return list, nil
}

func (p Proxies) has(addr netip.Addr) bool {
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(addr) })
}

// client returns the last hop that is no trusted proxy. That hop may have invented all before it.
func (p Proxies) client(hops []string) (addr netip.Addr) {
	for _, hop := range slices.Backward(hops) {
		if addr = addressOf(hop); !p.has(addr) {
			break
		}
	}
	return addr
}

// addressOf reads an address with or without a port. Any other text gives the zero value.
func addressOf(text string) netip.Addr {
	addr, err := netip.ParseAddr(strings.Trim(text, "[]"))
	if err != nil {
		both, _ := netip.ParseAddrPort(text)
		addr = both.Addr()
	}
	return addr.Unmap().WithZone("")
}

// forwardingHeaders show that a request has passed a proxy.
var forwardingHeaders = []string{"X-Forwarded-For", "X-Real-Ip", "Forwarded", "X-Forwarded-Proto", "X-Forwarded-Host", "Via"}

// listed returns the elements of a header that is a list, from all its lines.
func (r *request) listed(name string) (list []string) {
	for _, line := range r.http.Request.Header.PeekAll(name) {
		for element := range strings.SplitSeq(string(line), ",") {
			list = append(list, strings.TrimSpace(element))
		}
	}
	return list
}

// forwardedPair is a parameter in the header of RFC 7239. No address, host or scheme has a quote or a separator in it.
var forwardedPair = regexp.MustCompile(`^\s*(?:([\w-]+)=(?:"([^"\\]*)"|([^"\\\s]*)))?\s*$`)

// forwarded returns a parameter of each hop in that header; empty for a hop without it. A proxy copies text of the client
// into it, such as the host. So a header that can be read in two ways counts as one unknown hop.
func (r *request) forwarded(parameter string) []string {
	hops := r.listed("Forwarded")
	for i, hop := range hops {
		values := map[string]string{}
		for pair := range strings.SplitSeq(strings.ToLower(hop), ";") {
			m := forwardedPair.FindStringSubmatch(pair)
			if m == nil || values[m[1]] != "" || strings.ContainsAny(r.header("Host"), `",;`) {
				return []string{"unknown"}
			}
			values[m[1]] = m[2] + m[3]
		}
		hops[i] = values[parameter]
	}
	return hops
}

func (r *request) peer() netip.Addr { return addressOf(r.http.RemoteIP().String()) }

// source returns the address of the client; the zero value if the gateway cannot know it.
func (r *request) source() (client netip.Addr) {
	peer, trusted := r.peer(), r.cfg.TrustedProxies
	if !slices.ContainsFunc(forwardingHeaders, func(name string) bool { return r.listed(name) != nil }) {
		return peer
	}
	if !trusted.has(peer) {
		r.untrusted.Do(func() {
			r.cfg.Logger.Warn("a forwarded request passes no condition on aws:SourceIp: if it came from your proxy, add that to --trusted-proxies", "from", peer)
		})
		return netip.Addr{}
	}
	// A proxy writes one of these headers, and passes the others on as the client has sent them. So they must agree.
	for _, hops := range [][]string{r.listed("X-Forwarded-For"), r.listed("X-Real-Ip"), r.forwarded("for")} {
		switch named := trusted.client(hops); {
		case hops == nil:
		case !named.IsValid():
			return netip.Addr{}
		case !client.IsValid() || trusted.has(client):
			client = named
		case named != client && !trusted.has(named):
			return netip.Addr{}
		}
	}
	return client
}

// isSecure reports whether the client has used HTTPS. Anybody may say that it has not.
func (r *request) isSecure() bool {
	plain, hops := r.listed("X-Forwarded-Proto"), r.forwarded("proto")
	vouched := slices.ContainsFunc(plain, func(scheme string) bool { return scheme != "" })
	for i, from := range slices.Backward(r.forwarded("for")) {
		if vouched = vouched || hops[i] != ""; !r.cfg.TrustedProxies.has(addressOf(from)) {
			break // the client may have written the earlier elements
		}
	}
	said := slices.Concat(plain, hops)
	said = slices.DeleteFunc(said, func(scheme string) bool { return scheme == "" })
	if slices.ContainsFunc(said, func(scheme string) bool { return !strings.EqualFold(scheme, "https") }) {
		return false
	}
	return r.cfg.TLS != nil || vouched && r.cfg.TrustedProxies.has(r.peer())
}
