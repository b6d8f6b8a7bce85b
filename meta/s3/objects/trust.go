package objects

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs/internal/protocol/format"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/object/trust"
	"dfs/proto/metapb"
)

// keyRulesMax bounds the policy and the trust rules of a key together, which share its entry.
const keyRulesMax = 12 << 10

func checkRulesFit(k *metapb.AccessKey) error {
	if n := proto.Size(&metapb.AccessKey{Policy: k.Policy, Trust: k.Trust}); n > keyRulesMax {
		return status.Errorf(codes.InvalidArgument, "the policy and the trust rules of the key would have %d bytes, and %d fit: "+
			"let one subject that ends with * replace several, or use a second key", n, keyRulesMax)
	}
	return nil
}

// SetKeyTrust adds a trust rule to an access key, or removes one. The same request again changes nothing.
func (s *Service) SetKeyTrust(ctx context.Context, req *metapb.KeyTrustRequest) (*metapb.AccessKey, error) {
	l, err := s.serving(ctx)
	if err != nil {
		return nil, err
	}
	rule, verb := req.Rule, "no longer trusts"
	if err := trust.Check(rule.GetIssuer(), rule.GetAudience(), rule.GetSubject()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if !req.Remove {
		if err := l.term.Need(ctx, format.TrustRules); err != nil {
			return nil, l.group.Failure(err)
		}
		verb = "trusts"
	}
	k := &metapb.AccessKey{}
	err = l.register(ctx, func(v meta.View) ([]meta.Entry, error) {
		e, err := entryOf(v, meta.AccessKeyTable, req.Id, k)
		if err != nil || req.Id == "" || k.Id != req.Id || isRevoked(l.group, k) {
			return nil, cmp.Or(err, errNoKey)
		}
		i := slices.IndexFunc(k.Trust, func(old *metapb.TrustRule) bool {
			return trust.SameIssuer(old.Issuer, rule.Issuer) && old.Audience == rule.Audience && old.Subject == rule.Subject
		})
		switch {
		case req.Remove && i < 0:
			return nil, nil
		case req.Remove:
			k.Trust = slices.Delete(k.Trust, i, i+1)
		case i < 0:
			rule.Serial, k.Trust = rand.Uint64()|1, append(k.Trust, rule) // 0 stands for no rule
		default: // new public keys of the issuer end no credentials
			rule.Serial, k.Trust[i] = k.Trust[i].Serial, rule
		}
		if err := checkRulesFit(k); err != nil {
			return nil, err
		}
		return revised(e, k)
	})
	l.term.Audit(ctx, err, "S3 key %s (%.128q) %s %.200q of %.200q for %.100q", k.Name, req.Id, verb, rule.Subject, rule.Issuer, rule.Audience)
	return &metapb.AccessKey{Id: k.Id, Trust: k.Trust}, leader.RefusedFor(err)
}
