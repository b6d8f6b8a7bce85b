// Package rewrite gives the bytes of files other places, while programs use them. Jobs converts files to the policy of their
// folder, and Defrag joins the small pieces that Scatter has noted. A Mover moves the bytes for both.
//
// Lock order:
//
//	conversion.mu > Jobs.mu
package rewrite
