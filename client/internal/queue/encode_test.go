package queue

import (
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"dfs/proto/metapb"
)

// fill sets some fields of a message. It goes by the descriptor, so it also sets those that the encoder does not know yet.
func fill(rng *rand.Rand, m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for _, i := range rng.Perm(fields.Len()) {
		switch f := fields.Get(i); {
		case rng.IntN(2) == 0:
		case f.IsList():
			list := m.Mutable(f).List()
			list.Append(random(rng, list.NewElement()))
		default:
			m.Set(f, random(rng, m.NewField(f)))
		}
	}
}

func random(rng *rand.Rand, v protoreflect.Value) protoreflect.Value {
	n := rng.Uint64() >> (16 * rng.IntN(5))
	switch x := v.Interface().(type) {
	case protoreflect.Message:
		fill(rng, x)
		return v
	case protoreflect.EnumNumber:
		return protoreflect.ValueOfEnum(1)
	case bool:
		return protoreflect.ValueOf(true)
	case string:
		return protoreflect.ValueOf("text")
	case []byte:
		return protoreflect.ValueOf(make([]byte, n%300))
	case int32:
		return protoreflect.ValueOf(int32(n))
	case int64:
		return protoreflect.ValueOf(int64(n))
	case uint32:
		return protoreflect.ValueOf(uint32(n))
	}
	return protoreflect.ValueOf(n)
}

func TestEncoderOfTheJournalKeepsAllFields(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		want, got := &metapb.Mutation{}, &metapb.Mutation{}
		fill(rng, want.ProtoReflect())
		if err := proto.Unmarshal(wire{}.mutation(want), got); err != nil || !proto.Equal(got, want) {
			t.Fatalf("got %v (%v), want %v", got, err, want)
		}
	}
}
