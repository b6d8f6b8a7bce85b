package predict

// streamsMax is how many programs a Streams follows.
const streamsMax = 16

// Streams follows programs that go from one place to the next.
type Streams[K comparable] struct {
	list [streamsMax]stream[K]
	turn int // the next one to be replaced
}

type stream[K comparable] struct {
	of     K
	at     int64
	window int64
	used   bool
}

// Advise takes a program's place at, counted in of. It returns how far to prefetch: nothing at
// first, then first, and then factor times as much each time.
func (s *Streams[K]) Advise(of K, at, span, first, factor, most int64) (window int64) {
	for i := range s.list {
		if m := &s.list[i]; m.used && m.of == of && at >= m.at-span && at <= m.at+span {
			m.at, m.window = at, min(max(factor*m.window, first), most)
			return m.window
		}
	}
	s.list[s.turn] = stream[K]{of: of, at: at, used: true}
	s.turn = (s.turn + 1) % streamsMax
	return 0
}
