package gateway

import (
	"cmp"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"hash"
	"io"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/minio/crc64nvme"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"dfs/object"
)

// checksum is one of S3's checksums. object.Digest has both fields, with a space between them.
type checksum struct {
	algorithm types.ChecksumAlgorithm
	value     string // base64. One that is made of the checksums of parts ends with a hyphen and their number
}

// usualAlgorithm is that of an object whose client has chosen none.
const usualAlgorithm = types.ChecksumAlgorithmCrc64nvme

var algorithms = usualAlgorithm.Values()

// isChecksum reports whether a parameter of a presigned URL is the checksum of the body. The SDK for JavaScript puts the CRC of
// no bytes into each URL, whatever the body will be.
func isChecksum(name, value string) bool {
	algorithm, is := strings.CutPrefix(name, "x-amz-checksum-")
	return is && slices.Contains(algorithms, types.ChecksumAlgorithm(strings.ToUpper(algorithm))) && strings.Trim(value, "A=") != ""
}

func parseChecksum(text string) checksum {
	algorithm, value, _ := strings.Cut(text, " ")
	return checksum{types.ChecksumAlgorithm(algorithm), value}
}

func (c checksum) String() string {
	if c.algorithm == "" {
		return ""
	}
	return string(c.algorithm) + " " + c.value
}

func (c checksum) kind() types.ChecksumType {
	switch {
	case c.algorithm == "":
		return ""
	case strings.Contains(c.value, "-"):
		return types.ChecksumTypeComposite
	}
	return types.ChecksumTypeFullObject
}

// fields has, for each type of message, the index of the field for each algorithm. A dozen types have the same ten fields.
var fields sync.Map

func fieldsOf(message any) (reflect.Value, []int) {
	v := reflect.ValueOf(message).Elem()
	known, ok := fields.Load(v.Type())
	if !ok {
		var list []int
		for _, a := range algorithms {
			f, _ := v.Type().FieldByName("Checksum" + string(a))
			list = append(list, f.Index[0])
		}
		known, _ = fields.LoadOrStore(v.Type(), list)
	}
	return v, known.([]int)
}

// checksumIn returns the last checksum of a message, and how many it has.
func checksumIn(message any) (c checksum, n int) {
	v, indexes := fieldsOf(message)
	for i, index := range indexes {
		if f := v.Field(index); !f.IsNil() && f.Elem().String() != "" {
			c, n = checksum{algorithms[i], f.Elem().String()}, n+1
		}
	}
	return c, n
}

// into sets the field of a message.
func (c checksum) into(message any) {
	if i := slices.Index(algorithms, c.algorithm); i >= 0 {
		v, indexes := fieldsOf(message)
		v.Field(indexes[i]).Set(reflect.ValueOf(&c.value))
	}
}

func hashType(a types.ChecksumAlgorithm) utils.HashType {
	return utils.HashType(strings.ToLower(string(a)))
}

// digester computes the digest of what is read through it. At the end it fails if the client has named another checksum.
type digester struct {
	from     io.Reader
	expected checksum
	md5, sum func() string
}

// newDigester takes the MD5 as it is given, if the caller checks that.
func newDigester(from io.Reader, expected checksum, givenMD5 []byte) (*digester, error) {
	d := &digester{from: from, expected: expected, md5: func() string { return hex.EncodeToString(givenMD5) }}
	tee := func(h hash.Hash, encode func([]byte) string) func() string {
		d.from = io.TeeReader(d.from, h)
		return func() string { return encode(h.Sum(nil)) }
	}
	if len(givenMD5) == 0 {
		d.md5 = tee(md5.New(), hex.EncodeToString)
	}
	if d.expected.algorithm = cmp.Or(expected.algorithm, usualAlgorithm); d.expected.algorithm == usualAlgorithm {
		d.sum = tee(crc64nvme.New(), base64.StdEncoding.EncodeToString) // the library's is many times slower
		return d, nil
	}
	h, err := utils.NewHashReader(d.from, "", hashType(expected.algorithm))
	if err != nil {
		return nil, apiError(s3err.ErrInvalidChecksumAlgorithm)
	}
	d.from, d.sum = h, h.Sum
	return d, nil
}

func (d *digester) Read(p []byte) (int, error) {
	n, err := d.from.Read(p)
	if err == io.EOF && d.expected.value != "" && d.expected.value != d.sum() {
		err = s3err.GetChecksumBadDigestErr(d.expected.algorithm)
	}
	return n, err
}

func (d *digester) digest() object.Digest {
	return object.Digest{ETag: d.md5(), Checksum: checksum{d.expected.algorithm, d.sum()}.String()}
}
