// Package predict guesses what programs will do next. It gets their calls, and returns advice: how long a recall should wait, which
// leases to ask for or to return, and what to fetch ahead.
//
// It makes no request, sees no lease, and leaves locking to its caller. A client is right with any advice, and with none.
package predict
