// Reads that regions serve, of a direct attempt and an early cut. The larger models leave them out to stay small.

#define WRITES       1
#define FAILOVERS    1
#define SEALS        0
#define EARLY_CUTS   1
#define READS        1
#define SERVED_READS 1
#define ATTEMPTS     1
#define DIRECT       1
#define LOG          8
#include "protocol/cluster.pml"

// reaches all_acknowledged_after_all_failovers
// reaches commit_in_early_cut
// reaches read_waits_for_early_cut
// reaches read_waits_for_item
// reaches read_sees_transaction
