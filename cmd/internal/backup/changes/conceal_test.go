package changes

import (
	"testing"

	"braid/mvcc"
)

func TestConcealedCursors(t *testing.T) {
	put := func(key, value string, version int64) Cursor {
		r := Revision{Number: 9, Versions: []mvcc.Version{{Key: []byte(key), Value: []byte(value), Create: 2, Mod: 9, Version: version}}}
		return r.Cursor()
	}
	stored := put("pin", "1234", 2).Conceal("secret")
	for name, c := range map[string]struct {
		cursor Cursor
		want   bool
	}{
		"the same":                            {put("pin", "1234", 2).Conceal("secret"), true},
		"concealed twice":                     {stored.Conceal("other"), true},
		"another value":                       {put("pin", "1235", 2).Conceal("secret"), false},
		"the same, without the secret":        {put("pin", "1234", 2).Conceal("other"), true},
		"another version, without the secret": {put("pin", "1234", 3).Conceal("other"), false},
	} {
		if c.cursor.Matches(stored) != c.want {
			t.Errorf("%s: a match is %t", name, !c.want)
		}
	}
	right, wrong := put("pin", "1234", 2), put("tan", "1235", 2)
	if stored.Puts == right.Puts || stored.Puts == right.Conceal("other").Puts || stored.Shape != wrong.Shape {
		t.Errorf("%+v tells a right guess from a wrong one", stored)
	}
}
