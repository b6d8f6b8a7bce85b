// Package scale measures real daemons at two sizes. It has only benchmarks, which scripts/bench scale runs.
package scale
