package router

// find returns what the catalog knows of the name that ends with cur. If the database was not asked
// about this name yet, find adds it to the unknown names of the statement.
func (c *classifier) find(kind NameKind) assessment {
	if c.catalog == nil || c.parts == 0 {
		return assessment{}
	}
	schema := ""
	if c.parts > 1 {
		schema = catalogName(c.text(c.before))
	}
	return c.findNamed(kind, schema, catalogName(c.text(c.cur)))
}

func (c *classifier) findNamed(kind NameKind, schema, name string) assessment {
	if kind == FunctionName {
		if v, found := c.catalog.configured(schema, name); found {
			return v
		}
	}
	if c.catalog.facts != nil {
		f, _ := c.fact(Use{Reference: Reference{Name{kind, name}, schema}})
		return f.assessment() // applyFacts notes unknown names
	}
	v, asked := c.catalog.find(kind, schema, name)
	if !asked {
		c.s.wants(Name{kind, name})
	}
	return v
}

// writesByConfiguration reports whether cur names a function that counts as writing although there is
// a built-in function with this name.
func (c *classifier) writesByConfiguration() bool {
	if c.catalog == nil || len(c.catalog.writes) == 0 || c.parts != 1 {
		return false
	}
	v, _ := c.catalog.configured("", catalogName(c.text(c.cur)))
	return v.harm == mayWrite
}

// relation handles the name of a table, view or type.
func (c *classifier) relation() {
	if c.class < Write && c.catalog.facts == nil {
		c.use(c.find(RelationName))
	}
}

// operator handles an operator.
func (c *classifier) operator() {
	name := operatorName(c.text(c.cur))
	if c.class < Write && c.catalog.facts == nil && !operators[name] {
		c.use(c.findNamed(OperatorName, "", name))
	}
}

// use notes the effect of a relation or an operator. A relation or operator that writes may also
// change settings, like a function of the application.
func (c *classifier) use(v assessment) {
	switch v.harm {
	case perNode:
		c.raise(PrimaryRead, v.reason)
		c.s.PerServer = true
	case mayWrite:
		c.raiseForCode(Write, v.reason)
		c.s.SetsLocal = true
	case absent, harmless:
	}
}

// namesRelation reports whether cur is at a place for the name of a relation or type. It may also be
// the name of a column.
func (c *classifier) namesRelation() bool {
	if !c.query || c.parts == 0 || c.next.kind == open || c.next.kind == dot {
		return false
	}
	switch c.lead.kind {
	case cast:
		return true
	case comma:
		return *c.frame()&inFrom != 0
	case open:
		return c.depth > 0 && c.frames[min(c.depth, maxDepth)-1]&inFrom != 0
	}
	switch c.lead.word {
	case wordFrom, wordTable, softWord: // softWord: JOIN, for example
		return true
	case wordAs:
		return *c.frame()&inCast != 0
	case listWord:
		return equalsUpper(c.text(c.lead), "ONLY")
	}
	return false
}
