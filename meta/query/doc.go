// Package query has the long reads of the metadata: checks, differences, sums, and the plans of restores, clones and expiry.
//
// Each is a function of a meta.View, and changes no row. No command calls them, so unlike package meta they need not give the
// same result in each version.
package query
