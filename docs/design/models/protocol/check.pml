// What cmd/tests/suites/model reads from a search. These are the only lines of C, and they change no state of the model.

// The switch comes from the environment, so that one verifier serves all switches. So does a smaller limit on
// failovers, with which most counterexamples are found much sooner.
hidden byte switchedOff, failoversMax;
#define setting(name, otherwise) (getenv(name) ? atoi(getenv(name)) : otherwise)
#define readSettings c_code { switchedOff = setting("OFF", 0); failoversMax = setting("FAILOVERS_MAX", FAILOVERS); }
#define off(name) (switchedOff == name)

#define check(property, holds) \
  if :: !(holds) -> c_code { printf("violated %s\n", #property); }; assert(false) :: else fi

#define reach(name, holds) \
  if :: (holds) -> c_code { static int seen; if (!seen) { seen = 1; printf("reached %s\n", #name); } } :: else fi

#define max(a, b) ((a) > (b) -> (a) : (b))
#define bitOf(i) (1 << (i))
#define contains(set, i) (((set) & bitOf(i)) != 0)
