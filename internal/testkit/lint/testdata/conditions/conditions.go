package conditions

type state struct{ lease int }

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
	return false
}
