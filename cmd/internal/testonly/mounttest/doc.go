// Package mounttest gives tests real mount points and small disks, on Linux and without privileges.
package mounttest
