package admission

import "bytes"

// flowNameMax bounds a flow's name, which is copied and shown.
const flowNameMax = 128

// ToolMetadata is the gRPC metadata that marks the requests of Braid's own tools, such as a backup.
// They form one flow and pay no rate (Z9). While authentication is enabled, it counts only for root.
const ToolMetadata = "braid-tool"

// FlowOf returns the name of a key's flow: its first two complete path segments, such as "/registry/events/". A key
// with fewer has a shorter name, or an empty one. The result shares the key's memory.
func FlowOf(key []byte) []byte {
	key = key[:min(len(key), flowNameMax)]
	end := 0
	for range 2 {
		from := max(end, min(1, len(key))) // a leading slash ends no segment
		i := bytes.IndexByte(key[from:], '/')
		if i < 0 {
			break
		}
		end = from + i + 1
	}
	return key[:end]
}
