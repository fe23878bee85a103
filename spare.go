package helios

// spares hands out new values of a small type, and allocates several of them at once. Each value is
// handed out only once. The zero spares is ready for use.
type spares[T any] []T

// sparesAtOnce is the number of values that are allocated together.
const sparesAtOnce = 16

// next returns a pointer to a new zero value.
func (s *spares[T]) next() *T {
	if len(*s) == 0 {
		*s = make([]T, sparesAtOnce)
	}
	v := &(*s)[0]
	*s = (*s)[1:]
	return v
}
