package netns

import (
	"encoding/binary"
	"net/netip"
)

// packet is an IP packet. Its other methods require isTCP.
type packet []byte

const (
	ipHeaderBytes, tcpHeaderBytes = 20, 20
	protocolTCP                   = 6
	flagRST, flagACK              = 0x04, 0x10
)

// isTCP reports whether p is TCP over IPv4 without IP options.
func (p packet) isTCP() bool {
	return len(p) >= ipHeaderBytes+tcpHeaderBytes && p[0] == 0x45 && p[9] == protocolTCP
}

func (p packet) destination() netip.Addr { return netip.AddrFrom4([4]byte(p[16:20])) }

func (p packet) destinationPort() uint16 { return binary.BigEndian.Uint16(p[ipHeaderBytes+2:]) }

func (p packet) isReset() bool { return p[ipHeaderBytes+13]&flagRST != 0 }

// reset returns the response of a closed port (RFC 9293, 3.10.7.1).
func (p packet) reset() packet {
	in := p[ipHeaderBytes:]
	r := make(packet, ipHeaderBytes+tcpHeaderBytes)
	r[0], r[3], r[8], r[9] = 0x45, byte(len(r)), 64, protocolTCP
	copy(r[12:16], p[16:20])
	copy(r[16:20], p[12:16])
	binary.BigEndian.PutUint16(r[10:], checksum(0, r[:ipHeaderBytes]))

	out := r[ipHeaderBytes:]
	copy(out[0:2], in[2:4])
	copy(out[2:4], in[0:2])
	out[12], out[13] = tcpHeaderBytes/4<<4, flagRST
	if in[13]&flagACK != 0 {
		copy(out[4:8], in[8:12])
	} else { // a SYN
		out[13] |= flagACK
		binary.BigEndian.PutUint32(out[8:], binary.BigEndian.Uint32(in[4:])+1)
	}
	// The pseudo-header is the protocol, the length and the addresses, which precede the segment.
	binary.BigEndian.PutUint16(out[16:], checksum(protocolTCP+tcpHeaderBytes, r[12:]))
	return r
}

// checksum is the Internet checksum (RFC 1071) of an even number of bytes.
func checksum(sum uint32, b []byte) uint16 {
	for ; len(b) > 0; b = b[2:] {
		sum += uint32(binary.BigEndian.Uint16(b))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
