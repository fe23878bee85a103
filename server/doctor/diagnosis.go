package doctor

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/space"
)

// diagnose judges the cluster. It returns the causes by level, each followed by the findings that only
// follow from it. Equal findings of several nodes are one, unless p.apart is set.
func (p *picture) diagnose() []Finding {
	all := p.findings()
	for i := range all {
		all[i].Level = LevelRisk
		if all[i].Severity == Note {
			all[i].Level = LevelNote
		}
	}
	trees := p.markOutage(foldByNode(all))
	trees = p.mergeTrees(trees)
	levels := []Level{LevelOutage, LevelRisk, LevelNote}
	slices.SortStableFunc(trees, func(a, b tree) int {
		return cmp.Compare(slices.Index(levels, a.Level), slices.Index(levels, b.Level))
	})
	var found []Finding
	for _, t := range trees {
		found = append(found, t.Finding)
		for _, f := range p.mergeTrees(byCode(t.follows)) {
			f.Cause, f.Level = t.Code, t.Level
			found = append(found, f.Finding)
		}
	}
	if len(found) == 0 {
		return nil
	}
	commands := p.commandPattern()
	for i := range found {
		if !p.primaryIsUp() {
			found[i].Fix = withoutDiscarding(found[i].Fix)
		}
		found[i].Commands = listOf(commands.FindAllString(found[i].Fix, -1))
	}
	return found
}

// A tree is a finding, and the findings that only follow from it. These have no followers of their own.
type tree struct {
	Finding

	follows []tree
}

// adopt makes other and its followers follow from t.
func (t *tree) adopt(other tree) {
	t.follows = append(append(t.follows, tree{Finding: other.Finding}), other.follows...)
}

// serverFails are the codes for a server that does not work.
var serverFails = []string{
	"postgres_ended", "postgres_down", "postgres_hung", "postgres_starting", "refuses_sessions", "unreachable_postgres", "impaired", "not_streaming",
}

// effects has the codes of the findings that follow from a cause on the same node. Deeper causes come first.
var effects = []struct {
	cause string
	codes []string
}{
	{"never_heard", []string{"unreachable_companion", "unreachable_postgres", "archive", "archive_mode"}},
	{"unreachable_companion", []string{"unreachable_postgres"}},
	{"astray", serverFails},
	{"other_data", serverFails},
	{"ahead", serverFails},
	{"disk_missing", serverFails},
	{"disk_space", append([]string{"archive"}, serverFails...)},
	{"config_file", []string{"postgres_ended", "postgres_down"}},
	{"postgres_ended", serverFails[1:]},
	{"shutdown_hangs", serverFails},
	{"replay_paused", []string{"not_streaming"}},
	{"login_refused", []string{"not_streaming"}},
	{"wrong_password", []string{"not_streaming"}},
}

// foldByNode puts each finding below its cause on the same node, if it has one.
func foldByNode(all []Finding) []tree {
	trees := make([]tree, len(all))
	for i := range all {
		trees[i].Finding = all[i]
	}
	for _, e := range effects {
		for _, f := range all {
			if f.Code == e.cause && f.Node != "" && !strings.Contains(f.What, space.NearlyFull) {
				trees = fold(trees, func(t tree) bool { return t.Code == f.Code && t.Node == f.Node }, func(t tree) bool {
					return t.Node == f.Node && slices.Contains(e.codes, t.Code)
				})
			}
		}
	}
	return trees
}

// fold puts all effects below the first cause. Without a cause it changes nothing.
func fold(trees []tree, isCause, isEffect func(tree) bool) []tree {
	if !slices.ContainsFunc(trees, isCause) {
		return trees
	}
	var kept, moved []tree
	for _, t := range trees {
		if isEffect(t) && !isCause(t) {
			moved = append(moved, t)
		} else {
			kept = append(kept, t)
		}
	}
	cause := &kept[slices.IndexFunc(kept, isCause)]
	for _, t := range moved {
		cause.adopt(t)
	}
	return kept
}

// byCode puts the findings with the same code together, and otherwise keeps their order.
func byCode(trees []tree) []tree {
	first := func(t tree) int { return slices.IndexFunc(trees, hasCode(t.Code)) }
	return slices.SortedStableFunc(slices.Values(trees), func(a, b tree) int { return first(a) - first(b) })
}

// mergeTrees makes one finding of those that differ only in the name of their node.
func (p *picture) mergeTrees(trees []tree) []tree {
	var merged []tree
	for _, t := range trees {
		at := slices.IndexFunc(merged, func(m tree) bool { return isAlike(m.Finding, t.Finding) && (!p.apart || m.Node == t.Node) })
		if at < 0 {
			merged, at = append(merged, tree{Finding: t.Finding}), len(merged)
		}
		m := &merged[at]
		m.follows = append(m.follows, t.follows...)
		if t.Node != "" && !slices.Contains(m.Nodes.All(), t.Node) {
			m.Nodes = listOf(append(m.Nodes.All(), strings.Split(t.Node, ", ")...))
		}
	}
	for i := range merged {
		f := &merged[i].Finding
		if names := strings.Join(f.Nodes.All(), ", "); names != f.Node {
			f.What = "on each, " + withoutName(f.What, f.Node)
			f.Fix = strings.ReplaceAll(withoutName(f.Fix, f.Node), "on NODE", "on "+names)
			f.Node = names
		}
	}
	return merged
}

func isAlike(a, b Finding) bool {
	sameKind := a.Code == b.Code && a.Level == b.Level && a.Node != "" && b.Node != ""
	return sameKind && withoutName(a.What, a.Node) == withoutName(b.What, b.Node) && withoutName(a.Fix, a.Node) == withoutName(b.Fix, b.Node)
}

// word matches a word. A path is one word, and so is a host with its port.
var word = regexp.MustCompile(`[^\s,;:]+(:\d+)?`)

// withoutName replaces the name of a node by NODE where it is a word of its own, or the name of its log.
func withoutName(text, node string) string {
	return word.ReplaceAllStringFunc(text, func(w string) string {
		if dir, isLog := strings.CutSuffix(w, "/"+node+".log"); isLog {
			return dir + "/NODE.log"
		}
		if w == node {
			return "NODE"
		}
		return w
	})
}

// discards reports whether a remedy may delete the data of a node.
func discards(fix string) bool {
	return strings.Contains(fix, "helios reinit") || strings.Contains(fix, "helios replicas remove")
}

// withoutDiscarding removes the steps of a remedy that may delete data. Without a primary, any node may have the last copy.
func withoutDiscarding(fix string) string {
	if !discards(fix) {
		return fix
	}
	steps := slices.DeleteFunc(strings.Split(fix, "; "), discards)
	return strings.Join(append(steps, "keep all data until a primary takes writes: it may be the last copy"), "; ")
}

// commandPattern matches the commands in a remedy.
func (p *picture) commandPattern() *regexp.Regexp {
	arguments := []string{`--[\w-]+`, `[A-Z]{2,}`, `\w+=\w+`, `helios://\S+`}
	if p.Overview != nil {
		for _, m := range p.Overview.Members {
			arguments = append(arguments, regexp.QuoteMeta(m.Name))
		}
	}
	const helios = `helios (?:resume|failover|promote|reinit|restart|watch|doctor|status|(?:help|replicas|settings|maintenance|parameters|cert|upgrade) \w+)`
	pattern := regexp.MustCompile(`(?:systemctl \w+|journalctl -u) helios|SELECT \w+\([^)]*\)|` + helios + `(?: (?:` + strings.Join(arguments, "|") + `)\b)*`)
	pattern.Longest() // n10 is not n1
	return pattern
}
