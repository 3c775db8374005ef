package strictjson

import "testing"

func TestSpellingsOfNumbers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ number, plain, normal string }{
		{"120", "120", "120"},
		{"-1.50", "-1.50", "-1.50"},
		{"1.50e1", "15.0", "15.0"},
		{"1.0E7", "10000000", "10000000"},
		{"0.05e+2", "5", "5"},
		{"1e-6", "0.000001", "0.000001"},
		{"1E-07", "0.0000001", "1e-7"},
		{"-1.0e-7", "-0.00000010", "-1.0e-7"},
		{"1e20", "100000000000000000000", "100000000000000000000"},
		{"1.50e21", "1500000000000000000000", "1.5e+21"},
		{"1000000000000000000000.0", "1000000000000000000000.0", "1000000000000000000000.0"},
		{"-0", "0", "0"},
		{"-0.0", "0.0", "0.0"},
		{"0e30", "0", "0"},
		{"0e-8", "0.00000000", "0e-8"},
		{"1E-9999", "1E-9999", "1e-9999"},
		{"1e-99999999999999999999", "1e-99999999999999999999", "1e-99999999999999999999"},
	} {
		if got := PlainNumber(c.number); got != c.plain {
			t.Errorf("%s is plainly %s, want %s", c.number, got, c.plain)
		}

		for _, number := range []string{c.number, c.plain, c.normal} {
			got := string(AppendNormal(nil, []byte(`[`+number+`, "1e2", true]`)))
			if want := `[` + c.normal + `,"1e2",true]`; got != want {
				t.Errorf("%s gives %s, want %s", number, got, want)
			}
		}
	}
}
