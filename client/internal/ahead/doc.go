// Package ahead follows the advice of package predict: it requests what programs are about to need, and tells the advisor
// what it has to know of leases.
//
// A program that goes through a folder would otherwise pay a round trip for each file. What is prefetched needs leases like all
// else, and the leader recalls none for it. The package caches only through the table of leases, so wrong advice costs only time.
package ahead
