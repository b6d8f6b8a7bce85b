package predict

import (
	"testing"

	"dfs"
	"dfs/proto/metapb"
)

const folder = dfs.Ino(7)

func (a *Advisor) makes(parent, ino dfs.Ino) {
	a.ChangedHere(&metapb.Mutation{Op: &metapb.Mutation_Create{Create: &metapb.Create{Parent: uint64(parent), Ino: uint64(ino)}}}, nil, 0)
}

func TestNewInodesGoWithTheirFolderOnlyWhileThatHelps(t *testing.T) {
	var a Advisor
	ino := dfs.Ino(100)
	rounds := func(when string, n, want int) {
		t.Helper()
		passed := 0
		for range n {
			ino++
			a.makes(folder, ino)
			passed += len(a.TakePassed(folder))
		}
		if passed != want {
			t.Errorf("%s: %d of %d go with their folder, want %d", when, passed, n, want)
		}
	}
	rounds("the other client wants only the folder", 5, 0)
	a.TakePassed(ino)
	rounds("it has wanted one inode", 2*freshPasses, freshPasses)
	a.TakePassed(ino)
	rounds("it has wanted another", 1, 1)
	a.makes(ino, 1000)
	rounds("the program has gone on in its new folder", 5, 0)
}

func TestFolderWithAllNamesKeptIsNotListedAgain(t *testing.T) {
	var a Advisor
	f := LeasedFolder{Leased: true, Entries: 10}
	for round := range 5 {
		if a.BeginList(folder, f) {
			t.Fatalf("round %d lists the folder for one lookup", round)
		}
		a.LookedUp(folder, f, 0)
		a.KeepListing(folder, true)
		a.Forget(folder)
		a.Resumed(folder)
	}
}
