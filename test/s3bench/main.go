// Command s3bench measures servers of S3 in turns, and prints a table of medians. scripts/bench s3 runs it.
//
// Each argument is NAME=URL, followed by =PID for each process of that server.
package main

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"crypto/rand"
	"flag"
	"fmt"
	"math"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"dfs/test/s3client"
)

// Sizes of the workloads.
const (
	smallBytes = 4 << 10
	largeBytes = 16 << 20
	smallKeys  = 400
	largeKeys  = 4
)

// workload is one kind of request.
type workload struct {
	name    string
	callers int
	most    int64   // requests in a turn, so that the disk does not fill
	unit    float64 // what one request counts for
	request func(c *s3client.Client, n int64) error
}

var (
	data     = make([]byte, largeBytes)
	smallGet = workload{"GET of 4 KiB, 8 callers (1/s)", 8, math.MaxInt64, 1, func(c *s3client.Client, n int64) error {
		return get(c, fmt.Sprint("bench/small/", n%smallKeys), smallBytes)
	}}
	workloads = []workload{
		{"PUT of 4 KiB, 8 callers (1/s)", 8, 20_000, 1, func(c *s3client.Client, _ int64) error { return c.Put("bench/new/"+rand.Text(), data[:smallBytes]) }},
		smallGet,
		{"listing of 400 keys (1/s)", 1, math.MaxInt64, 1, list},
		{"PUT of 16 MiB, 2 callers (MiB/s)", 2, 8, largeBytes >> 20, func(c *s3client.Client, n int64) error { return c.Put(fmt.Sprint("bench/large/", n%largeKeys), data) }},
		{"GET of 16 MiB, 2 callers (MiB/s)", 2, math.MaxInt64, largeBytes >> 20, func(c *s3client.Client, n int64) error {
			return get(c, fmt.Sprint("bench/large/", n%largeKeys), largeBytes)
		}},
	}
)

// comparer wants the bytes of data.
type comparer struct{ at int }

func (c *comparer) Write(p []byte) (int, error) {
	if !bytes.HasPrefix(data[c.at:], p) {
		return 0, fmt.Errorf("wrong bytes after %d", c.at)
	}
	c.at += len(p)
	return len(p), nil
}

func get(c *s3client.Client, target string, size int) error {
	var got comparer
	_, err := c.Do(&got, http.MethodGet, target, nil)
	if err == nil && got.at != size {
		err = fmt.Errorf("%s has %d bytes", target, got.at)
	}
	return err
}

func list(c *s3client.Client, _ int64) error {
	text, err := c.Get("bench?list-type=2&prefix=small/")
	if n := bytes.Count(text, []byte("<Key>")); err == nil && n != smallKeys {
		err = fmt.Errorf("the listing has %d keys", n)
	}
	return err
}

// prepare waits until a server takes objects, and gives it those that are read.
func prepare(c *s3client.Client) (err error) {
	for range 120 {
		_ = c.Put("bench", nil) // an earlier try may have made it
		if err = c.Put("bench/first", data); err == nil {
			break
		}
		time.Sleep(time.Second)
	}
	for n := 0; err == nil && n < smallKeys; n++ {
		if err = c.Put(fmt.Sprint("bench/small/", n), data[:smallBytes]); err == nil && n < largeKeys {
			err = c.Put(fmt.Sprint("bench/large/", n), data)
		}
	}
	return err
}

// server is one that is measured.
type server struct {
	*s3client.Client
	name string
	pids []string
}

// busy returns the processor time of the server so far. Other work on the machine changes that less than a rate.
func (s server) busy() (sum time.Duration) {
	const tick = 10 * time.Millisecond
	for _, pid := range s.pids {
		text, _ := os.ReadFile("/proc/" + pid + "/stat") // the requests show that a process has ended
		if fields := strings.Fields(string(text)); len(fields) > 14 {
			user, _ := strconv.Atoi(fields[13])
			system, _ := strconv.Atoi(fields[14])
			sum += time.Duration(user+system) * tick
		}
	}
	return sum
}

// result is the turns of one server with one workload.
type result struct {
	rates    []float64
	requests int64
	busy     time.Duration
}

func (r *result) measure(w workload, s server, span time.Duration) error {
	syscall.Sync() // no server pays for the one before
	var begun atomic.Int64
	var wg sync.WaitGroup
	errs, before, began := make([]error, w.callers), s.busy(), time.Now()
	for i := range errs {
		wg.Go(func() {
			for errs[i] == nil && time.Since(began) < span && begun.Load() < w.most {
				errs[i] = w.request(s.Client, begun.Add(1))
			}
		})
	}
	wg.Wait()
	r.rates = append(r.rates, w.unit*float64(begun.Load())/time.Since(began).Seconds())
	r.requests, r.busy = r.requests+begun.Load(), r.busy+s.busy()-before
	return cmp.Or(errs...)
}

func run(args []string, rounds int, span time.Duration) error {
	var servers []server
	head := "| |"
	for _, arg := range args {
		words := strings.Split(arg, "=")
		if len(words) < 2 {
			return fmt.Errorf("%s: want NAME=URL", arg)
		}
		s := server{s3client.New(words[1], os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")), words[0], words[2:]}
		if err := prepare(s.Client); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		servers, head = append(servers, s), head+" "+s.name+" |"
	}
	fmt.Printf("%s\n|---|%s\n", head, strings.Repeat("---|", len(servers)))
	for _, w := range workloads {
		results := make([]result, len(servers))
		for turn := range rounds * len(servers) {
			i := turn % len(servers)
			if err := results[i].measure(w, servers[i], span); err != nil {
				return fmt.Errorf("%s: %w", servers[i].name, err)
			}
		}
		fmt.Printf("| %s |", w.name)
		for i, r := range results {
			slices.Sort(r.rates)
			if fmt.Printf(" %.0f (%.0f to %.0f)", r.rates[rounds/2], r.rates[0], r.rates[rounds-1]); i > 0 {
				fmt.Printf(", ratio %.2f", results[0].rates[rounds/2]/r.rates[rounds/2])
			}
			fmt.Printf(", %d µs |", r.busy.Microseconds()/max(r.requests, 1))
		}
		fmt.Println()
	}
	fmt.Printf("\nThe times are the server's processor time for a request. The MD5 of 16 MiB alone takes %d µs.\n", timeOfMD5().Microseconds())
	if servers[0].name != "dfs" {
		return nil
	}
	return cmp.Or(compareVersions(servers[0], rounds, span), compareCredentials(servers[0], rounds, span))
}

// compareCredentials measures the cheapest request with a key and with its temporary credentials. The difference is small,
// so the turns are short and many, and each side goes first in half of them.
func compareCredentials(s server, rounds int, span time.Duration) error {
	const turns = 20 // in a round
	limited, err := s.AssumeRole(`{"Statement":[{"Effect":"Allow","Action":["s3:GetObject","s3:PutObject"],"Resource":"arn:aws:s3:::bench/small/*"},
		{"Effect":"Allow","Action":"s3:ListBucket","Resource":"arn:aws:s3:::bench","Condition":{"StringLike":{"s3:prefix":"small/*"}}}]}`)
	if err != nil {
		return err
	}
	sides, results := [2]server{s, {limited, s.name, s.pids}}, [2]result{}
	var ratios []float64
	for turn := range rounds * turns {
		for _, i := range []int{turn % 2, 1 - turn%2} {
			if err := results[i].measure(smallGet, sides[i], span/10); err != nil {
				return err
			}
		}
		ratios = append(ratios, results[1].rates[turn]/results[0].rates[turn])
	}
	slices.Sort(ratios)
	each := func(r result) float64 { return float64(r.busy.Microseconds()) / float64(max(r.requests, 1)) }
	fmt.Printf("With temporary credentials and their policy, small GETs have %.2f of the rate (quartiles %.2f and %.2f), and take %.1f µs against %.1f µs.\n",
		ratios[len(ratios)/2], ratios[len(ratios)/4], ratios[len(ratios)*3/4], each(results[1]), each(results[0]))
	return nil
}

// compareVersions measures small PUTs in turns, into a bucket without versions and one with them.
func compareVersions(s server, rounds int, span time.Duration) error {
	err := cmp.Or(s.Put("plain", nil), s.Put("versions", nil), s.Put("versions?versioning", []byte("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")))
	for _, keys := range []string{"new", "replaced"} {
		var results [2]result
		var ratios []float64
		for round := range rounds {
			for i, bucket := range []string{"plain", "versions"} {
				put := func(c *s3client.Client, n int64) error {
					if keys == "new" {
						return c.Put(bucket+"/new/"+rand.Text(), data[:smallBytes])
					}
					return c.Put(fmt.Sprint(bucket, "/replaced/", n%smallKeys), data[:smallBytes])
				}
				if err = cmp.Or(err, results[i].measure(workload{keys, 8, 20_000, 1, put}, s, span)); err != nil {
					return err
				}
			}
			ratios = append(ratios, results[1].rates[round]/results[0].rates[round])
		}
		slices.Sort(ratios)
		fmt.Printf("With versions, PUTs of %s keys have %.2f of the rate (%.2f to %.2f), and take %d µs against %d µs.\n", keys, ratios[rounds/2], ratios[0], ratios[rounds-1],
			results[1].busy.Microseconds()/max(results[1].requests, 1), results[0].busy.Microseconds()/max(results[0].requests, 1))
	}
	return nil
}

// timeOfMD5 returns what each server has to spend on the ETag of a large object.
func timeOfMD5() time.Duration {
	const times = 16
	own := server{pids: []string{"self"}}
	before := own.busy()
	for range times {
		md5.Sum(data)
	}
	return (own.busy() - before) / times
}

func main() {
	rounds := flag.Int("rounds", 3, "turns of each server with each workload")
	span := flag.Duration("for", 2*time.Second, "time of a turn")
	only := flag.String("only", "", "run the workloads whose names have this text")
	callers := flag.Int("callers", workloads[0].callers, "callers of the small PUT")
	flag.Parse()
	workloads[0].name, workloads[0].callers = fmt.Sprintf("PUT of 4 KiB, %d callers (1/s)", *callers), max(*callers, 1)
	workloads = slices.DeleteFunc(workloads, func(w workload) bool { return !strings.Contains(w.name, *only) })
	rand.Read(data)
	if err := run(flag.Args(), max(*rounds, 1), *span); err != nil {
		fmt.Fprintln(os.Stderr, "s3bench:", err)
		os.Exit(1)
	}
}
