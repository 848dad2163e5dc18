package compare

import (
	"fmt"
	"regexp"
	"strings"
)

// variantName is safe as a directory's name and as a column's title.
var variantName = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]*$`)

// ParseVariant reads NAME=BINARY[,VARIABLE=VALUE...]: a further build of Braid in multi-group mode, with its environment.
func ParseVariant(text string) (System, error) {
	fields := strings.Split(text, ",")
	name, binary, _ := strings.Cut(fields[0], "=")
	if !variantName.MatchString(name) || binary == "" {
		return System{}, fmt.Errorf("%q is not NAME=BINARY[,VARIABLE=VALUE...] with a name of lower-case letters, digits, dots and hyphens", text)
	}
	if titles[name] != "" {
		return System{}, fmt.Errorf("the name %q is that of a built-in system", name)
	}
	for _, setting := range fields[1:] {
		if strings.Index(setting, "=") < 1 {
			return System{}, fmt.Errorf("%q is not VARIABLE=VALUE", setting)
		}
	}
	return System{Name: name, Binary: binary, Env: fields[1:]}, nil
}
