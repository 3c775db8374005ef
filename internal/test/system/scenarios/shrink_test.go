package scenarios

import "slices"

// shrink removes steps, and then arguments, for as long as the script still fails.
func shrink(s script, fails func(script) bool) script {
	for size := (len(s) + 1) / 2; size > 1; size = (size + 1) / 2 {
		s = withoutSteps(s, size, fails)
	}
	for {
		before := s.String()
		if s = withoutArguments(withoutSteps(s, 1, fails), fails); s.String() == before {
			return s
		}
	}
}

func withoutSteps(s script, size int, fails func(script) bool) script {
	for end := len(s); end > 0; end -= size {
		if shorter := slices.Delete(slices.Clone(s), max(end-size, 0), end); fails(shorter) {
			s = shorter
		}
	}
	return s
}

func withoutArguments(s script, fails func(script) bool) script {
	for i := range s {
		for k, arg := range slices.Backward(s[i].args) {
			if name := argName(arg); name == "key" || name == "to" || name == "by" {
				continue
			}
			shorter := slices.Clone(s)
			shorter[i].args = slices.Delete(slices.Clone(s[i].args), k, k+1)
			if fails(shorter) {
				s = shorter
			}
		}
	}
	return s
}
