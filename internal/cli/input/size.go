// Package input reads what people type: sizes, durations, times, addresses, paths and words. It accepts each
// form that has only one meaning, whatever its case and spaces. Its errors say what is accepted, with an
// example. The caller adds the text, and where it came from.
package input

import (
	"errors"
	"math/big"
	"strings"
)

var (
	errSize  = errors.New("want a number of bytes, with an optional unit (K, M, G, T), for example 64MiB")
	errLarge = errors.New("want less than 8EiB")
	errBits  = errors.New("b may stand for bits: write 64MB/s or 64MiB/s for bytes, and 64Mbit for bits")
	errRate  = errors.New("want a number of bytes or bits a second, for example 100MiB, 1.5G/s or 1Gbit")
)

// sizeUnits are the units of sizes. Each is 1024 times the previous one.
var sizeUnits = [...]struct{ letter, decimal, binary string }{
	{"", "", ""}, {"k", "kilo", "kibi"}, {"m", "mega", "mebi"}, {"g", "giga", "gibi"}, {"t", "tera", "tebi"}, {"p", "peta", "pebi"}, {"e", "exa", "exbi"},
}

// Size reads a number of bytes: 4096, 64M, 64MB, 64 MiB, 1.5 gigabytes. All units are powers of 1024, as
// in most commands.
func Size(text string) (int64, error) {
	number, unit := split(strings.ToLower(text))
	bytes, ok := new(big.Rat).SetString(number)
	if !ok {
		return 0, errSize
	}
	for i, u := range sizeUnits {
		switch unit {
		case u.letter, u.letter + "b", u.letter + "i", u.letter + "ib", u.decimal + "byte", u.decimal + "bytes", u.binary + "byte", u.binary + "bytes":
		default:
			continue
		}
		bytes.Mul(bytes, new(big.Rat).SetInt64(1<<(10*i)))
		whole := new(big.Int).Quo(bytes.Num(), bytes.Denom())
		switch {
		case bytes.Sign() < 0 || i == 0 && !bytes.IsInt():
			return 0, errSize
		case !whole.IsInt64():
			return 0, errLarge
		}
		return whole.Int64(), nil
	}
	return 0, errSize
}

// Rate reads a number of bytes a second: a size, or one with "/s" behind. It also reads bits, whose units are powers of 1000
// as in networks: 1Gbit and 1 Gbps are 125,000,000.
func Rate(text string) (int64, error) {
	size, perSecond := cutPerSecond(text)
	number, unit := split(size)
	if len(unit) == 4 && unit[1:] == "Bps" { // a capital B is bytes
		return Size(number + unit[:2])
	}
	for _, bits := range []string{"bit", "bits", "bps"} {
		if prefix, is := strings.CutSuffix(strings.ToLower(unit), bits); is {
			return bitRate(number, prefix)
		}
	}
	if perSecond && len(unit) == 2 && unit[1] == 'b' {
		return 0, errBits
	}
	n, err := Size(size)
	if errors.Is(err, errSize) {
		err = errRate
	}
	return n, err
}

// bitRate returns the bytes of so many bits. prefix is that of their unit, such as "g", "giga" or "gi".
func bitRate(number, prefix string) (int64, error) {
	bits, ok := new(big.Rat).SetString(number)
	if !ok || bits.Sign() < 0 {
		return 0, errRate
	}
	decimal := int64(1)
	for i, u := range sizeUnits {
		factor := decimal
		switch decimal *= 1000; prefix {
		case u.letter, u.decimal:
		case u.letter + "i", u.binary:
			factor = 1 << (10 * i)
		default:
			continue
		}
		bits.Mul(bits, big.NewRat(factor, 8))
		if bytes := new(big.Int).Quo(bits.Num(), bits.Denom()); !bytes.IsInt64() {
			return 0, errLarge
		} else if bytes.Sign() > 0 || bits.Sign() == 0 { // 0 would mean that there is no limit
			return bytes.Int64(), nil
		}
	}
	return 0, errRate
}

// CountRate reads a number of things a second: a count, or one with "/s" behind.
func CountRate(text string) (int64, error) {
	count, _ := cutPerSecond(text)
	return Count(count)
}

// cutPerSecond returns a rate without its "/s", and whether it had one.
func cutPerSecond(text string) (amount string, found bool) {
	amount = strings.TrimSpace(text)
	for _, second := range []string{"/s", "/sec", "/second", "per second"} {
		if n := len(amount) - len(second); n > 0 && strings.EqualFold(amount[n:], second) {
			return strings.TrimSpace(amount[:n]), true
		}
	}
	return amount, false
}

// digitsMax is longer than any number in a value.
const digitsMax = 40

// split splits a value after its number: a sign, digits and a point. number is empty if there is none.
func split(text string) (number, unit string) {
	text = strings.TrimSpace(text)
	digits := strings.TrimLeft(text, "+-")
	if len(text)-len(digits) > 1 {
		return "", text
	}
	unit = strings.TrimLeft(digits, "0123456789.")
	number = text[:len(text)-len(unit)]
	if len(number) > digitsMax {
		return "", text
	}
	return number, strings.TrimSpace(unit)
}
