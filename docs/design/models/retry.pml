// A direct attempt, and a second one that locks first. PD remembers only one decision.
// With two failovers, the search would need over 8 GiB.

#define WRITES       0
#define FAILOVERS    1
#define SEALS        0
#define EARLY_CUTS   0
#define READS        0
#define SERVED_READS 0
#define ATTEMPTS     2
#define DIRECT       1
#define LOG          9
#include "protocol/cluster.pml"

// reaches commit_of_second_attempt
// reaches prepare_of_forgotten_attempt
// reaches all_acknowledged_after_all_failovers

// off T3_forgotten       breaks Atomic
// off T4_new_id          breaks Atomic
