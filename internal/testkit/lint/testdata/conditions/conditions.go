package conditions

type state struct {
	lease int
	all   []int
}

func decide(s *state, a, b, c, d, e, f bool) bool {
	if a && b && c && d && e {
		return (a && b) || c
	}
	if n := s.lease; n > 0 {
		return a && !(b || c) && (d || e || f)
	}
	if s.lease = 0; a {
		return a || b && c
	}
	switch s.all[0] = 1; {
	case a, b, c && d, e, f:
		return true
	}
	switch s.lease {
	case 1, 2, 3, 4, 5, 6:
		return true
	}
	return false
}
