package released

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/types"
	"regexp"
	"strings"
)

// GoNames returns the exported names of the packages that users can import, with their types,
// fields and methods.
//
// An interface type that users can implement is one entry with all its methods, since a new method
// breaks every implementation. The names of parameters are left out. Constants have their values.
// A struct or an array that users can compare with == has a second entry that says so.
//
// A type of the list released may move to another package, if an alias keeps its name.
func GoNames(packages []Package, released Entries) Entries {
	all, moved := Entries{}, movedTypes(packages, released)
	for name, o := range exported(packages) {
		if named, ok := types.Unalias(o.Type()).(*types.Named); ok && moved[typeText(named)] == name {
			all.named(name, o, named)
		} else {
			all.object(name, o)
		}
	}
	for name, text := range all {
		all[name] = ourName.ReplaceAllStringFunc(text, func(full string) string {
			path, typ := splitName(full)
			if moved[full] == "" && (!ast.IsExported(typ) || isInternal(short(path))) {
				return "(hidden type)" // users cannot refer to the type, so it may be renamed and moved
			}
			return cmp.Or(moved[full], short(path)+"."+typ)
		})
	}
	return all
}

// ourName matches the name of a helios type in a result of typeText.
var ourName = regexp.MustCompile(regexp.QuoteMeta(module) + `(/[\w/]+)?\.\w+`)

func splitName(full string) (path, name string) {
	dot := strings.LastIndex(full, ".")
	return full[:dot], full[dot+1:]
}

// exported returns the top-level declarations that users can refer to, by their names in the lists.
func exported(packages []Package) map[string]types.Object {
	all := map[string]types.Object{}
	for _, p := range packages {
		path := short(p.Types.Path())
		for _, name := range p.Types.Scope().Names() {
			if ast.IsExported(name) && p.Types.Name() != "main" && !isInternal(path) {
				all[path+"."+name] = p.Types.Scope().Lookup(name)
			}
		}
	}
	return all
}

// movedTypes finds the aliases that were released as types of their own. It returns their names,
// by the full names of the types that they stand for.
func movedTypes(packages []Package, released Entries) map[string]string {
	moved := map[string]string{}
	for name, o := range exported(packages) {
		was := released[name]
		if t, ok := o.(*types.TypeName); ok && t.IsAlias() && was != "" && !strings.HasPrefix(was, "type = ") {
			moved[typeText(t.Type())] = name
		}
	}
	return moved
}

// object adds a top-level declaration of a package.
func (e Entries) object(name string, o types.Object) {
	switch o := o.(type) {
	case *types.Const:
		e[name] = "const " + typeText(o.Type()) + " = " + o.Val().ExactString()
	case *types.Var:
		e[name] = "var " + typeText(o.Type())
	case *types.Func:
		e[name] = typeText(o.Type())
	case *types.TypeName:
		named, ok := o.Type().(*types.Named)
		if !ok || o.IsAlias() {
			e[name] = "type = " + typeText(o.Type())
			return
		}
		e.named(name, o, named)
	}
}

// named() adds a type with its fields and methods.
func (e Entries) named(name string, o types.Object, t *types.Named) {
	e[name] = "type " + parametersText(t.TypeParams()) + typeText(t.Underlying())
	switch under := t.Underlying().(type) {
	case *types.Interface:
		if isSealed(under) {
			e[name] = "type interface that others cannot implement"
			for m := range under.Methods() {
				e.method(name, o.Name(), m)
			}
		}
		return
	case *types.Struct:
		e[name] = "type " + parametersText(t.TypeParams()) + "struct"
		e.fields(name, under)
	}
	switch t.Underlying().(type) {
	case *types.Struct, *types.Array:
		if types.Comparable(t) {
			e[name+" is comparable"] = ""
		}
	}
	byValue := types.NewMethodSet(t)
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		receiver := o.Name()
		if byValue.Lookup(m.Obj().Pkg(), m.Obj().Name()) == nil {
			receiver = "*" + receiver
		}
		e.method(name, receiver, m.Obj().(*types.Func))
	}
}

// method adds a method of the type called name. Methods that are not exported, or that come from an
// embedded type of another module, are left out.
func (e Entries) method(name, receiver string, m *types.Func) {
	if m.Exported() && m.Pkg() != nil && isOurs(m.Pkg().Path()) {
		e[name+"."+m.Name()] = "func (" + receiver + ") " + methodText(m)
	}
}

// fields adds the exported fields of a struct. If an embedded struct is not exported, its exported
// fields are added too.
func (e Entries) fields(name string, s *types.Struct) {
	for f := range s.Fields() {
		inner, isStruct := pointed(f.Type()).Underlying().(*types.Struct)
		switch {
		case f.Exported() && f.Embedded():
			e[name+"."+f.Name()] = "embedded " + typeText(f.Type())
		case f.Exported():
			e[name+"."+f.Name()] = typeText(f.Type())
		case f.Embedded() && isStruct:
			e.fields(name, inner)
		}
	}
}

// isSealed reports whether other packages cannot implement an interface.
func isSealed(i *types.Interface) bool {
	for m := range i.Methods() {
		if !m.Exported() {
			return true
		}
	}
	return false
}

// pointed returns the element type of a pointer, or t itself.
func pointed(t types.Type) types.Type {
	if p, ok := t.Underlying().(*types.Pointer); ok {
		return p.Elem()
	}
	return t
}

// typeText formats a type without aliases and without the names of parameters, since programs do
// not depend on them. Packages have their full paths.
func typeText(t types.Type) string {
	t = types.Unalias(t)
	switch t := t.(type) {
	case *types.Pointer:
		return "*" + typeText(t.Elem())
	case *types.Slice:
		return "[]" + typeText(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), typeText(t.Elem()))
	case *types.Map:
		return "map[" + typeText(t.Key()) + "]" + typeText(t.Elem())
	case *types.Chan:
		return map[types.ChanDir]string{types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan "}[t.Dir()] + typeText(t.Elem())
	case *types.Signature:
		return signatureText(t)
	case *types.Interface:
		return interfaceText(t)
	}
	return types.TypeString(t, nil)
}

func signatureText(s *types.Signature) string {
	var params, results []string
	for p := range s.Params().Variables() {
		params = append(params, typeText(p.Type()))
	}
	if last := len(params) - 1; s.Variadic() {
		params[last] = "..." + strings.TrimPrefix(params[last], "[]")
	}
	for r := range s.Results().Variables() {
		results = append(results, typeText(r.Type()))
	}
	text := "func" + parametersText(s.TypeParams()) + "(" + strings.Join(params, ", ") + ")"
	switch len(results) {
	case 0:
		return text
	case 1:
		return text + " " + results[0]
	default:
		return text + " (" + strings.Join(results, ", ") + ")"
	}
}

// methodText formats a method like in an interface declaration.
func methodText(m *types.Func) string {
	return m.Name() + strings.TrimPrefix(typeText(m.Type()), "func")
}

func interfaceText(i *types.Interface) string {
	if i.Empty() {
		return "any"
	}
	if !i.IsMethodSet() { // a type constraint
		return types.TypeString(i, nil)
	}
	var methods []string
	for m := range i.Methods() {
		methods = append(methods, methodText(m))
	}
	return "interface { " + strings.Join(methods, "; ") + " }"
}

// parametersText formats the type parameters of a generic type or function.
func parametersText(list *types.TypeParamList) string {
	var all []string
	for p := range list.TypeParams() {
		all = append(all, p.Obj().Name()+" "+typeText(p.Constraint()))
	}
	if all == nil {
		return ""
	}
	return "[" + strings.Join(all, ", ") + "]"
}
