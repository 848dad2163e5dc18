package regionpb

// BytesPerUnit defines the unit of work in which regions report their load and gateways admit requests: one for each
// operation, and one more for each 4 KiB.
const BytesPerUnit = 4 << 10
