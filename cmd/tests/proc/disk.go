package proc

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Sizes of the sparse images. The outer file system needs room for the whole inner image.
const (
	innerDiskBytes = 4 << 30
	outerDiskBytes = 5 << 30
)

// From linux/ext4.h
const (
	ext4Shutdown   = 0x8004587d // EXT4_IOC_SHUTDOWN
	ext4NoLogFlush = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH
)

// Disk is an ext4 file system that can lose power. It needs root, loop devices and mkfs.ext4.
//
// Killing a process loses none of its writes, and shutting its file system down keeps those that used direct I/O. So
// the file system's image is a file in a second one, whose page cache acts as the device's volatile write cache: only
// a flush of the device, which a sync causes, makes a write durable. A power cut shuts that outer file system down.
type Disk struct {
	// Dir is where the file system is mounted.
	Dir string

	outerDir, outerImage, innerImage string
	mounted                          []string // outermost first
}

// NewDisk creates and mounts a disk below dir. The caller must call Unmount.
func NewDisk(dir string) (*Disk, error) {
	d := &Disk{Dir: filepath.Join(dir, "disk"), outerDir: filepath.Join(dir, "device"), outerImage: filepath.Join(dir, "device.img")}
	d.innerImage = filepath.Join(d.outerDir, "disk.img")
	if err := d.create(); err != nil {
		return nil, errors.Join(err, d.Unmount())
	}
	return d, nil
}

func (d *Disk) create() error {
	if err := errors.Join(os.MkdirAll(d.Dir, 0o755), os.MkdirAll(d.outerDir, 0o755)); err != nil {
		return err
	}
	if err := format(d.outerImage, outerDiskBytes); err != nil {
		return err
	}
	if err := d.mount(d.outerImage, d.outerDir); err != nil {
		return err
	}
	if err := format(d.innerImage, innerDiskBytes); err != nil {
		return err
	}
	return d.mount(d.innerImage, d.Dir)
}

// CutPower loses what was not synced, and mounts the file system again. Nothing may have a file open on it.
func (d *Disk) CutPower() error {
	outer, err := os.Open(d.outerDir)
	if err != nil {
		return err
	}
	err = unix.IoctlSetPointerInt(int(outer.Fd()), ext4Shutdown, ext4NoLogFlush)
	if err := errors.Join(err, outer.Close()); err != nil {
		return fmt.Errorf("failed to shut down %s: %w", d.outerDir, err)
	}
	if err := d.Unmount(); err != nil {
		return err
	}
	if err := d.mount(d.outerImage, d.outerDir); err != nil {
		return err
	}
	return d.mount(d.innerImage, d.Dir)
}

// Unmount releases the mounts and their loop devices.
func (d *Disk) Unmount() error {
	for len(d.mounted) > 0 {
		last := len(d.mounted) - 1
		if err := runTool("umount", "--detach-loop", d.mounted[last]); err != nil {
			return err
		}
		d.mounted = d.mounted[:last]
	}
	return nil
}

func (d *Disk) mount(image, dir string) error {
	// The long interval keeps the journal from syncing what the program has not.
	if err := runTool("mount", "-t", "ext4", "-o", "loop,commit=600,noinit_itable", image, dir); err != nil {
		return err
	}
	d.mounted = append(d.mounted, dir)
	return nil
}

func format(image string, bytes int64) error {
	return runTool("mkfs.ext4", "-q", "-F", "-E", "lazy_journal_init=1", image, fmt.Sprintf("%dk", bytes>>10))
}

func runTool(name string, args ...string) error {
	cmd := exec.Command(name, args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return nil
}
