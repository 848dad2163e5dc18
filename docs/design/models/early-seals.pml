// An early cut among seals, which early.pml leaves out to stay small.

#define WRITES       2
#define FAILOVERS    1
#define SEALS        1
#define EARLY_CUTS   1
#define READS        0
#define SERVED_READS 0
#define ATTEMPTS     0
#define DIRECT       0
#define LOG          8
#include "protocol/cluster.pml"

// reaches all_acknowledged_after_all_failovers
// reaches kept_by_proposer
// reaches item_only_in_seal

// off Y1_committed_seal  breaks Settles
