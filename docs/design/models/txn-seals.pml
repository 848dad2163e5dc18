// A direct attempt among seals. Only a decision makes an item without entries, which a seal can then overtake.

#define WRITES       0
#define FAILOVERS    1
#define SEALS        1
#define EARLY_CUTS   0
#define READS        0
#define SERVED_READS 0
#define ATTEMPTS     1
#define DIRECT       1
#define LOG          11
#include "protocol/cluster.pml"

// reaches all_acknowledged_after_all_failovers
// reaches abort_of_prepared
// reaches item_only_in_seal

// off O2_sealed_first    breaks Settles
