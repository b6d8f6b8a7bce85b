// Command bench measures a file system through one of its folders, with the workloads that scripts/bench runs. It does
// not know which file system that is, so it measures each by the same calls. A result is the rate or the time of one
// workload. Several runs of several systems become a table of medians and ratios.
package main
