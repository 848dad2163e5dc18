// A direct attempt that an early cut may carry, a write to one of its keys, and a coordinator that dies.

#define WRITES       1
#define FAILOVERS    2
#define SEALS        0
#define EARLY_CUTS   1
#define READS        0
#define SERVED_READS 0
#define ATTEMPTS     1
#define DIRECT       1
#define LOG          8
#include "protocol/cluster.pml"

// reaches all_acknowledged_after_all_failovers
// reaches acknowledged_with_failovers_of_both_kinds
// reaches entry_lost
// reaches cut_lost
// reaches deposed_leader_returns
// reaches commit_in_early_cut
// reaches commit_in_inherited_cut
// reaches dropped_with_one_of_two_parts
// reaches abort_of_prepared
// reaches coordinator_dies_between_prepares

// off T7_compare         breaks Isolated
