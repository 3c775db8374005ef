package main

import (
	"reflect"
	"slices"
	"testing"
)

func TestSpread(t *testing.T) {
	for _, c := range []struct {
		name   string
		values []float64
		want   *spread
	}{
		{"none", nil, nil},
		{"one", []float64{3}, &spread{3, 3, 3, 3, 3}},
		{"an even number", []float64{4, 1, 3, 2}, &spread{1, 1.75, 2.5, 3.25, 4}},
		{"an odd number", []float64{50, 10, 40, 20, 30}, &spread{10, 20, 30, 40, 50}},
	} {
		given := slices.Clone(c.values)
		if got := spreadOf(c.values); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, not %+v", c.name, got, c.want)
		}
		if !slices.Equal(given, c.values) {
			t.Errorf("%s: the values were put into another order", c.name)
		}
	}
	if got := median(nil); got != 0 {
		t.Errorf("median of nothing: %v", got)
	}
}
