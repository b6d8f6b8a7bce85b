package locks

import (
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// function has what the lock order depends on: the locks that a function takes, and its calls.
type function struct {
	order   *order
	owner   *function // the declared function around a literal, whose parameters it may call; else itself
	takes   map[string]*taking
	calls   []call
	invokes map[int]map[string]bool // parameters that it calls, and the locks that it then holds
	leaves  map[string]bool         // locks that it has taken and may still hold when it returns
}

// taking is a lock that a function takes by itself or by its calls.
type taking struct {
	released map[string]bool // locks of the caller that the function has always given up before
	through  string          // the function called; empty: it takes the lock itself
}

type call struct {
	callee         string
	args           []string // functions among the arguments
	held, released map[string]bool
	at             token.Pos
}

// order has the lock order that the packages state, and the one that the code follows.
type order struct {
	functions map[string]*function
	methods   map[string][]string // by method of an interface: those of the types that may stand behind it
	types     []methodSet
	stated    map[string]map[string]bool
	found     map[[2]string][]found
}

type methodSet map[string]string // full name by name

type found struct {
	at      token.Pos
	through []string
}

func newOrder() *order {
	return &order{functions: map[string]*function{}, methods: map[string][]string{}, stated: map[string]map[string]bool{}, found: map[[2]string][]found{}}
}

// newFunction adds a function. owner is nil for a declared one.
func (c *checker) newFunction(name string, owner *function) *function {
	fn := &function{order: c.order, owner: owner, takes: map[string]*taking{}, invokes: map[int]map[string]bool{}, leaves: map[string]bool{}}
	if owner == nil {
		fn.owner = fn
	}
	c.order.functions[name] = fn
	return fn
}

func (f *function) take(held map[string]bool, name string, released map[string]bool, at token.Pos) {
	if name == "" {
		return
	}
	for h := range held {
		f.order.find(h, name, found{at: at})
	}
	f.add(name, released, "")
}

// add notes that the function takes a lock. It reports whether this was new.
func (f *function) add(name string, released map[string]bool, through string) bool {
	t := f.takes[name]
	if t == nil {
		f.takes[name] = &taking{released: maps.Clone(released), through: through}
		return true
	}
	n := len(t.released)
	maps.DeleteFunc(t.released, func(r string, _ bool) bool { return !released[r] })
	return len(t.released) < n
}

func (f *function) call(callee string, args []string, held, released map[string]bool, at token.Pos) {
	f.calls = append(f.calls, call{callee, args, held, released, at})
}

func (f *function) invoke(param int, held map[string]bool) bool {
	locks, again := f.owner.invokes[param]
	if !again {
		locks = map[string]bool{}
		f.owner.invokes[param] = locks
	}
	n := len(locks)
	maps.Copy(locks, held)
	return !again || len(locks) > n
}

func (o *order) find(held, taken string, at found) {
	pair := [2]string{held, taken}
	o.found[pair] = append(o.found[pair], at)
}

func parameterName(i int) string { return "parameter " + strconv.Itoa(i) }

func parameterIndex(name string) (int, bool) {
	s, ok := strings.CutPrefix(name, "parameter ")
	i, _ := strconv.Atoi(s)
	return i, ok
}

func functionName(fn *types.Func) string { return fn.FullName() }

// learnTypes notes the methods of a package's types, for calls through interfaces.
func (o *order) learnTypes(p *pkg) {
	for _, name := range p.types.Scope().Names() {
		t, ok := p.types.Scope().Lookup(name).(*types.TypeName)
		if !ok {
			continue
		}
		if i, ok := t.Type().Underlying().(*types.Interface); ok {
			for m := range i.Methods() {
				var names []string
				for other := range i.Methods() {
					names = append(names, other.Name())
				}
				o.methods[functionName(m)] = names
			}
			continue
		}
		set := methodSet{}
		for m := range types.NewMethodSet(types.NewPointer(t.Type())).Methods() {
			set[m.Obj().Name()] = functionName(m.Obj().(*types.Func))
		}
		if len(set) > 0 {
			o.types = append(o.types, set)
		}
	}
}

// callees returns the functions for a name. A method of an interface has several.
func (o *order) callees(name string) []*function {
	if f := o.functions[name]; f != nil {
		return []*function{f}
	}
	names := o.methods[name]
	if names == nil {
		return nil
	}
	method := name[strings.LastIndex(name, ".")+1:]
	var all []*function
	for _, set := range o.types {
		if slices.ContainsFunc(names, func(n string) bool { return set[n] == "" }) {
			continue
		}
		if f := o.functions[set[method]]; f != nil {
			all = append(all, f)
		}
	}
	return all
}

// follow finds the locks that each function takes by its calls, and those that it holds meanwhile.
func (o *order) follow() {
	type edge struct {
		call
		fn     *function
		callee *function
		args   [][]*function
	}
	var edges []edge
	for _, name := range slices.Sorted(maps.Keys(o.functions)) {
		f := o.functions[name]
		for _, c := range f.calls {
			for _, callee := range o.callees(c.callee) {
				e := edge{call: c, fn: f, callee: callee, args: make([][]*function, len(c.args))}
				for i, arg := range c.args {
					e.args[i] = o.callees(arg)
				}
				edges = append(edges, e)
			}
		}
	}
	for again := true; again; {
		again = false
		for _, e := range edges {
			add := func(callee *function, through string) {
				for name, t := range callee.takes {
					released := e.released
					if len(t.released) > 0 {
						released = maps.Clone(t.released)
						maps.Copy(released, e.released)
					}
					again = e.fn.add(name, released, through) || again
				}
			}
			add(e.callee, e.call.callee)
			for i, arg := range e.call.args {
				held, ok := e.callee.invokes[i]
				if !ok {
					continue
				}
				for _, callee := range e.args[i] {
					add(callee, arg)
				}
				if p, ok := parameterIndex(arg); ok {
					all := maps.Clone(held)
					maps.Copy(all, e.held)
					again = e.fn.invoke(p, all) || again
				}
			}
		}
	}
	for _, e := range edges {
		for name, t := range e.callee.takes {
			for h := range e.held {
				if !t.released[h] {
					o.find(h, name, found{e.at, o.path(e.call.callee, name)})
				}
			}
		}
		for i := range e.call.args {
			for _, arg := range e.args[i] {
				for name := range arg.takes {
					for h := range e.callee.invokes[i] {
						o.find(h, name, found{e.at, o.path(e.call.args[i], name)})
					}
				}
			}
		}
	}
}

// path returns the names of the functions through which a lock is taken.
func (o *order) path(name, lock string) []string {
	var names []string
	for name != "" && !slices.Contains(names, name) {
		names = append(names, name)
		next := ""
		for _, f := range o.callees(name) {
			if t := f.takes[lock]; t != nil {
				next = t.through
				break
			}
		}
		name = next
	}
	return names
}

// chain is a line of the lock order, such as "inode.mu > leases.mu > session.mu, changeQueue.mu".
var chain = regexp.MustCompile(`^//\t([\w./]+(?:(?: > |, )[\w./]+)+)`)

// state reads the lock order in the comment of a package.
func (c *checker) state(p *pkg, f *ast.File) {
	if f.Doc == nil {
		return
	}
	in := false
	for _, comment := range f.Doc.List {
		for line := range strings.Lines(comment.Text) {
			line = strings.TrimRight(line, "\n")
			if strings.HasPrefix(line, "// Lock order") {
				in = true
			}
			m := chain.FindStringSubmatch(line)
			if !in || m == nil {
				continue
			}
			var before []string
			for link := range strings.SplitSeq(m[1], " > ") {
				names := strings.Split(link, ", ")
				for i, name := range names {
					if !c.known[name] {
						names[i] = p.name + "." + name
					}
					if !c.known[names[i]] {
						c.report(comment.Pos(), "the lock order names %s, which is not there", name)
					}
					for _, from := range before {
						connect(c.order.stated, from, names[i])
					}
				}
				before = names
			}
		}
	}
}

// reaches reports whether a path leads from one lock to another.
func reaches(graph map[string]map[string]bool, from, to string) bool {
	seen := map[string]bool{}
	var reach func(string) bool
	reach = func(name string) bool {
		for next := range graph[name] {
			if next == to {
				return true
			}
			if !seen[next] {
				seen[next] = true
				if reach(next) {
					return true
				}
			}
		}
		return false
	}
	return reach(from)
}

func connect(graph map[string]map[string]bool, from, to string) {
	if graph[from] == nil {
		graph[from] = map[string]bool{}
	}
	graph[from][to] = true
}

// packageOf returns meta/server for meta/server.leaseTable.mu.
func packageOf(name string) string {
	path, base := "", name
	if i := strings.LastIndexByte(name, '/'); i >= 0 {
		path, base = name[:i+1], name[i+1:]
	}
	base, _, _ = strings.Cut(base, ".")
	return path + base
}

// shortNames matches the parts to leave out of names such as (*dfs/client.leases).take.
var shortNames = regexp.MustCompile(`\(?\*?\bdfs(/\w+)*\.|\)|\[K\]`)

// compare finds the pairs of locks that the stated order does not allow.
func (c *checker) compare(pkgs []*pkg) {
	imports := map[string]map[string]bool{} // of each package, also what those import
	var learn func(p *types.Package) map[string]bool
	learn = func(p *types.Package) map[string]bool {
		all, ok := imports[packageName(p)]
		if !ok {
			all = map[string]bool{}
			imports[packageName(p)] = all
			for _, i := range p.Imports() {
				all[packageName(i)] = true
				maps.Copy(all, learn(i))
			}
		}
		return all
	}
	for _, p := range pkgs {
		learn(p.types)
	}
	// A package that holds its own lock may take those of packages that it imports. Imports go in no
	// circle. Every other pair has to be stated.
	all := map[string]map[string]bool{}
	for from, next := range c.order.stated {
		for to := range next {
			connect(all, from, to)
		}
	}
	pairs := slices.SortedFunc(maps.Keys(c.order.found), func(a, b [2]string) int { return slices.Compare(a[:], b[:]) })
	for _, pair := range pairs {
		c.order.found[pair] = slices.DeleteFunc(c.order.found[pair], func(f found) bool { return c.excepted(f.at) })
		if len(c.order.found[pair]) > 0 && imports[packageOf(pair[0])][packageOf(pair[1])] {
			connect(all, pair[0], pair[1])
		}
	}
	for _, pair := range pairs {
		list := c.order.found[pair]
		if len(list) == 0 {
			continue
		}
		first, through := list[0], ""
		if len(first.through) > 0 {
			through = " by " + shortNames.ReplaceAllString(strings.Join(first.through, ", "), "")
		}
		switch stated := reaches(c.order.stated, pair[0], pair[1]); {
		case !stated && !imports[packageOf(pair[0])][packageOf(pair[1])]:
			c.report(first.at, "%s is taken%s while %s is held: the lock order does not say so", pair[1], through, pair[0])
		case !stated && reaches(all, pair[1], pair[0]):
			c.report(first.at, "%s is taken%s while %s is held: the lock order has them the other way round", pair[1], through, pair[0])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.order.stated)) {
		if reaches(c.order.stated, name, name) && !c.order.stated[name][name] {
			c.faults["the lock order goes in a circle at "+name] = true
		}
	}
}
