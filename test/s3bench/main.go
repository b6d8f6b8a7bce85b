// Command s3bench measures servers of S3 in turns, and prints a table of medians. scripts/bench s3 runs it.
package main

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"flag"
	"fmt"
	"math"
	"net/http"
	"os"
	"slices"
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
	data      = make([]byte, largeBytes)
	workloads = []workload{
		{"PUT of 4 KiB, 8 callers (1/s)", 8, 20_000, 1, func(c *s3client.Client, _ int64) error { return c.Put("bench/new/"+rand.Text(), data[:smallBytes]) }},
		{"GET of 4 KiB, 8 callers (1/s)", 8, math.MaxInt64, 1, func(c *s3client.Client, n int64) error {
			return get(c, fmt.Sprint("bench/small/", n%smallKeys), smallBytes)
		}},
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

func (w workload) measure(c *s3client.Client, span time.Duration) (float64, error) {
	syscall.Sync() // no server pays for the one before
	var begun atomic.Int64
	var wg sync.WaitGroup
	errs, began := make([]error, w.callers), time.Now()
	for i := range errs {
		wg.Go(func() {
			for errs[i] == nil && time.Since(began) < span && begun.Load() < w.most {
				errs[i] = w.request(c, begun.Add(1))
			}
		})
	}
	wg.Wait()
	return w.unit * float64(begun.Load()) / time.Since(began).Seconds(), cmp.Or(errs...)
}

func run(servers []string, rounds int, span time.Duration) error {
	var clients []*s3client.Client
	head := "| |"
	for _, server := range servers {
		name, url, _ := strings.Cut(server, "=")
		c := s3client.New(url, os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY"))
		if err := prepare(c); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		clients, head = append(clients, c), head+" "+name+" |"
	}
	fmt.Printf("%s\n|---|%s\n", head, strings.Repeat("---|", len(clients)))
	for _, w := range workloads {
		rates := make([][]float64, len(clients))
		for turn := range rounds * len(clients) {
			i := turn % len(clients)
			rate, err := w.measure(clients[i], span)
			if err != nil {
				return fmt.Errorf("%s: %w", servers[i], err)
			}
			rates[i] = append(rates[i], rate)
		}
		fmt.Printf("| %s |", w.name)
		for i, r := range rates {
			slices.Sort(r)
			if fmt.Printf(" %.0f (%.0f to %.0f)", r[rounds/2], r[0], r[rounds-1]); i > 0 {
				fmt.Printf(", ratio %.2f", rates[0][rounds/2]/r[rounds/2])
			}
			fmt.Print(" |")
		}
		fmt.Println()
	}
	return nil
}

func main() {
	rounds := flag.Int("rounds", 3, "turns of each server with each workload")
	span := flag.Duration("for", 2*time.Second, "time of a turn")
	only := flag.String("only", "", "run the workloads whose names have this text")
	flag.Parse()
	workloads = slices.DeleteFunc(workloads, func(w workload) bool { return !strings.Contains(w.name, *only) })
	rand.Read(data)
	if err := run(flag.Args(), max(*rounds, 1), *span); err != nil {
		fmt.Fprintln(os.Stderr, "s3bench:", err)
		os.Exit(1)
	}
}
