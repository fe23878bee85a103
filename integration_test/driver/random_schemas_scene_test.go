package driver_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
)

// A scene is a random schema around one table, with a write that changes this table and reads that
// depend on it:
//
//	write → write links → the table ← read links ← reads
type scene struct {
	parts     []string // names of the parts
	base, tie []string // DDL, as in part
	relations []string // names that may be those of tables, lowest first

	writes []string // the statements of the write; more than one need a transaction
	first  string   // statement that the transaction of each read begins with; "" for no transaction
	reads  []string
	table  string // a read of the table alone; "" if the driver need not understand its name
	other  bool   // whether the second *sql.DB must execute the write

	way    writeWay
	timing tieTiming

	wideWrite, wideRead bool
}

// A focus names the part that a scene must have. The zero value leaves all parts to chance.
type focus struct{ kind, name string }

// focuses returns a focus for each part that the server supports.
func focuses() (all []focus) {
	all = appendFocuses(all, "write link", writeLinks)
	all = appendFocuses(all, "read link", readLinks)
	all = appendFocuses(all, "form", writeForms)
	all = appendFocuses(all, "naming", namings)
	all = appendFocuses(all, "way", writeWays)
	return appendFocuses(all, "timing", tieTimings)
}

// A hasPart is a part, or a type that embeds one.
type hasPart interface{ asPart() part }

func (p part) asPart() part { return p }

func appendFocuses[T hasPart](all []focus, kind string, parts []T) []focus {
	for _, p := range parts {
		if p.asPart().since <= harness.Major {
			all = append(all, focus{kind, p.asPart().name})
		}
	}
	return all
}

// An author draws scenes.
type author struct {
	random *rand.Rand
	focus  focus
	prefix string // makes the names of this author unique
	names  int

	scene  *scene
	naming naming
}

// choose returns the part of the focus if it is of this kind and wanted, and else a random one. Next
// to a focus it returns no wide part, which would hide whether the driver knows the part of the focus.
func choose[T hasPart](a *author, kind string, from []T, wanted bool) T {
	for {
		chosen := from[a.random.IntN(len(from))]
		p := chosen.asPart()
		fits := p.since <= harness.Major && (a.focus == focus{} || !p.wide)
		if wanted && a.focus.kind == kind {
			fits = p.name == a.focus.name
		}
		if fits {
			a.scene.parts = append(a.scene.parts, kind+": "+p.name)
			return chosen
		}
	}
}

// draw returns a scene, or nil if its parts do not fit together. The server may still refuse it.
func (a *author) draw() *scene {
	s := &scene{}
	a.scene = s
	a.naming = choose(a, "naming", namings, true)
	s.way, s.timing = choose(a, "way", writeWays, true), choose(a, "timing", tieTimings, true)
	s.wideWrite, s.wideRead = a.naming.wide || s.way.wide, a.naming.wide

	table := a.object()
	s.base, s.relations = []string{"CREATE TABLE " + table.declared + " (id int, n int)"}, []string{table.declared}
	if !a.naming.wide {
		s.table = "TABLE " + table.spelled
	}
	if !a.drawWrite(table) {
		return nil
	}
	writeTied := len(s.tie) > 0
	a.drawReads(table)
	if (a.focus.kind == "timing" && !writeTied) || (s.other && !s.way.other) {
		return nil
	}
	return s
}

// links returns up to two links, lowest first. The link of the focus is among them.
func (a *author) links(kind string, from []part) []part {
	links := make([]part, a.random.IntN(3))
	switch a.focus.kind {
	case "":
	case kind:
		links = make([]part, 1+a.random.IntN(2))
	default:
		links = links[:len(links)/2]
	}
	wanted := a.random.IntN(max(1, len(links)))
	for i := range links {
		links[i] = choose(a, kind, from, i == wanted)
	}
	return links
}

// drawWrite adds the write links and the write. It reports whether their commands fit together.
func (a *author) drawWrite(low object) bool {
	s := a.scene
	commands := []string{"INSERT", "UPDATE", "DELETE"}
	command := commands[a.random.IntN(3)]
	var before, after []string
	for _, link := range a.links("write link", writeLinks) {
		event := commands[a.random.IntN(3)]
		ownCommand := strings.Contains(link.base+link.tie, "{write") || strings.Contains(link.base, "{hidden}") || link.gives == "TRUNCATE"
		if !link.worksWith(event) || (!ownCommand && cmp.Or(link.gives, event) != command) {
			return false
		}
		var fill func(string) string
		low, fill = a.add(link, low, command, event)
		before, after = append(before, fill(link.first)), append(after, fill(link.last))
		command, s.wideWrite, s.other = event, s.wideWrite || link.wide, s.other || link.other
	}
	form := choose(a, "form", writeForms, true)
	write, _ := a.add(form, low, command, "")
	s.wideWrite = s.wideWrite || form.wide
	s.writes = slices.DeleteFunc(slices.Concat(before, []string{write.spelled}, after), func(text string) bool { return text == "" })
	return form.worksWith(command) && (form.name != "two statements" || s.way.name != "batch")
}

func (p part) worksWith(command string) bool {
	return p.takes == "" || strings.Contains(p.takes, command)
}

// drawReads adds the read links and the reads.
func (a *author) drawReads(low object) {
	s := a.scene
	for _, link := range a.links("read link", readLinks) {
		var fill func(string) string
		low, fill = a.add(link, low, "", "")
		s.wideRead, s.first = s.wideRead || link.wide, cmp.Or(link.first, s.first)
		if link.last != "" {
			s.writes, s.wideWrite = append(s.writes, fill(link.last)), true
		}
	}
	fill := strings.NewReplacer("{from}", low.spelled, "{barelow}", low.bare)
	for _, i := range a.random.Perm(len(readForms))[:3] {
		s.reads = append(s.reads, fill.Replace(readForms[i]))
	}
}

// An object is the name of a relation, type or function.
type object struct {
	declared string // with the schema
	spelled  string // as statements name it
	bare     string // without the schema
}

func (a *author) word() string {
	a.names++
	return a.prefix + strconv.Itoa(a.names)
}

func (a *author) object() object {
	word := a.word()
	o := object{declared: a.naming.schema + "." + fmt.Sprintf(a.naming.declared, word), bare: fmt.Sprintf(a.naming.spelled, word)}
	o.spelled = o.bare
	if a.naming.qualified {
		o.spelled = a.naming.schema + "." + o.bare
	}
	return o
}

// add adds the DDL of a part above low. It returns what the next part builds on, and the function that
// replaces the part's placeholders.
func (a *author) add(p part, low object, command, event string) (object, func(string) string) {
	next, other, f, g, word := a.object(), a.object(), a.object(), a.object(), a.word()
	write := strings.ReplaceAll(plainWrites[command], "{to}", low.spelled)
	reversed := []rune(write)
	slices.Reverse(reversed)
	operator := []byte("<")
	for range 8 {
		operator = append(operator, "#~@&|%"[a.random.IntN(6)])
	}
	fill := strings.NewReplacer(
		"{new}", next.declared, "{a}", other.declared, "{f}", f.declared, "{g}", g.declared,
		"{~new}", next.spelled, "{~f}", f.spelled, "{~g}", g.spelled, "{word}", word, "{operator}", string(operator),
		"{low}", low.declared, "{from}", low.spelled, "{to}", low.spelled, "{barelow}", low.bare,
		"{writeword}", strings.ReplaceAll(plainWrites[command], "{to}", word),
		"{write}", write, "{hidden}", "reverse($r$"+string(reversed)+"$r$)", "{event}", event,
	).Replace
	s := a.scene
	s.relations = append(s.relations, g.declared, other.declared, next.declared, "public."+word)
	if p.base != "" {
		s.base = append(s.base, fill(p.base))
	}
	if p.tie != "" {
		s.tie = append(s.tie, fill(p.tie))
	}
	if p.text != "" {
		next = object{declared: fill(p.text), spelled: fill(p.text), bare: word}
	}
	return next, fill
}

// String returns all that is needed to repeat the scene by hand.
func (s *scene) String() string {
	return fmt.Sprintf("%s\n-- schema\n%s\n-- tie\n%s\n-- write\n%s\n-- reads\n%s\n%s", strings.Join(s.parts, ", "),
		strings.Join(s.base, "\n"), strings.Join(s.tie, "\n"), strings.Join(s.writes, "\n"), s.first, strings.Join(s.reads, "\n"))
}

// A writeWay is a way in which the program executes a write, or learns of the write of another one.
type writeWay struct {
	part
	run func(ctx context.Context, p *player, writes []string) error
}

// learnedBy returns a way in which another program writes. This one then executes statements that
// could show it the write; more than one run in a transaction.
func learnedBy(name string, texts ...string) writeWay {
	return writeWay{part{name: name, wide: true}, func(ctx context.Context, p *player, writes []string) error {
		if _, err := p.stranger.Exec(ctx, strings.Join(writes, "\n;")); err != nil {
			return err
		}
		return execute(ctx, p.db, len(texts) > 1, texts...)
	}}
}

var writeWays = []writeWay{
	{part{name: "Exec"}, func(ctx context.Context, p *player, writes []string) error {
		return execute(ctx, p.db, len(writes) > 1, writes...)
	}},
	{part{name: "second handle", other: true}, func(ctx context.Context, p *player, writes []string) error {
		return execute(ctx, p.second, len(writes) > 1, writes...)
	}},
	{part{name: "session"}, func(ctx context.Context, p *player, writes []string) error {
		return execute(helios.WithSession(ctx, helios.NewSession()), p.db, len(writes) > 1, writes...)
	}},
	{part{name: "first in a transaction"}, func(ctx context.Context, p *player, writes []string) error {
		return execute(ctx, p.db, true, append(slices.Clone(writes), makeNoise)...)
	}},
	{part{name: "last in a transaction"}, func(ctx context.Context, p *player, writes []string) error {
		return execute(ctx, p.db, true, append([]string{makeNoise}, writes...)...)
	}},
	{part{name: "savepoints", wide: true}, func(ctx context.Context, p *player, writes []string) error {
		return execute(ctx, p.db, true, slices.Concat([]string{"SAVEPOINT a"}, writes, []string{"SAVEPOINT b", makeNoise, "ROLLBACK TO b"})...)
	}},
	{part{name: "BEGIN as a statement", wide: true}, func(ctx context.Context, p *player, writes []string) error {
		conn, err := p.db.Conn(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		return executeEach(ctx, conn, slices.Concat([]string{"BEGIN"}, writes, []string{"COMMIT"}))
	}},
	{part{name: "batch"}, func(ctx context.Context, p *player, writes []string) error {
		var batch pgx.Batch
		for _, text := range slices.Concat([]string{makeNoise}, writes, []string{makeNoise}) {
			batch.Queue(text)
		}
		return p.pool.SendBatch(ctx, &batch).Close()
	}},
	learnedBy("told by RETURNING", "UPDATE jobs SET n = n + 1 RETURNING n"),
	learnedBy("told by RETURNING in WITH", "WITH j AS (UPDATE jobs SET n = n + 1 RETURNING n) SELECT n FROM j"),
	learnedBy("told by an INSERT with SELECT", "INSERT INTO jobs SELECT n FROM jobs LIMIT 0 RETURNING n"),
	learnedBy("told by ON CONFLICT", "INSERT INTO claims VALUES (1) ON CONFLICT (n) DO UPDATE SET n = 1 RETURNING xmax"),
	learnedBy("told by a function in VALUES", "INSERT INTO claims VALUES (next_claim()) RETURNING n"),
	learnedBy("told by a default", "INSERT INTO numbered DEFAULT VALUES RETURNING n"),
	learnedBy("told by a function", "SELECT take_job()"),
	learnedBy("told by FOR UPDATE", "SELECT n FROM jobs FOR UPDATE SKIP LOCKED"),
	learnedBy("told by FOR UPDATE in a write", "UPDATE noise SET n = (SELECT n FROM jobs FOR UPDATE)"),
	learnedBy("told by a read before a write", "SELECT n FROM jobs", makeNoise),
	learnedBy("told by a read after a write", makeNoise, "SELECT n FROM jobs"),
	learnedBy("told by LOCK", "LOCK jobs IN EXCLUSIVE MODE", makeNoise),
	learnedBy("told by an advisory lock", "SELECT pg_advisory_xact_lock(1)"),
	learnedBy("told by an advisory lock in a write", "UPDATE noise SET n = n + 1 WHERE pg_try_advisory_xact_lock(1)"),
}

// A tieTiming is a way to execute the DDL that ties the links of a scene.
type tieTiming struct {
	part
	run func(ctx context.Context, p *player, ddl string) error
	// The DDL of another program counts after a second. This time passes before the next write, or
	// between it and the reads.
	writeWaits, readsWait bool
}

func strangerDDL(ctx context.Context, p *player, ddl string) error {
	_, err := p.stranger.Exec(ctx, ddl)
	return err
}

var tieTimings = []tieTiming{
	{part: part{name: "another program"}, run: strangerDDL, writeWaits: true},
	{part: part{name: "another program, just before the write", wide: true}, run: strangerDDL, readsWait: true},
	{part: part{name: "DDL"}, run: func(ctx context.Context, p *player, ddl string) error { return execute(ctx, p.db, false, ddl) }},
	{part: part{name: "DDL in a transaction"}, run: func(ctx context.Context, p *player, ddl string) error {
		return execute(ctx, p.db, true, makeNoise, ddl, makeNoise)
	}},
	{part: part{name: "DDL of the second handle"}, run: func(ctx context.Context, p *player, ddl string) error {
		return execute(ctx, p.second, false, ddl)
	}},
	{part: part{name: "DDL in a function"}, run: func(ctx context.Context, p *player, ddl string) error {
		_, err := p.db.ExecContext(ctx, "SELECT migrate($1)", ddl)
		return err
	}},
	{part: part{name: "DDL in a trigger"}, run: func(ctx context.Context, p *player, ddl string) error {
		_, err := p.db.ExecContext(ctx, "INSERT INTO migrations VALUES ($1)", ddl)
		return err
	}},
}
