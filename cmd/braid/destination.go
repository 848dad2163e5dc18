package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/time/rate"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/base/config"
)

// destinationFlags say how to reach and decrypt a backup.
type destinationFlags struct {
	cmd          *cobra.Command
	s3           objstore.S3Options
	pathStyle    bool
	recipients   []string
	identityFile string
}

// destination is where a backup or a repository is kept.
type destination struct {
	store objstore.Store // does not encrypt
	keys  objstore.Keys
	dir   string // empty for a bucket
	// location also names the server, or is absolute.
	location string
}

func (f *destinationFlags) register(cmd *cobra.Command) {
	f.cmd = cmd
	fs := cmd.Flags()
	fs.StringVar(&f.s3.Endpoint, "s3-endpoint", "", "URL of the S3 server (default: $AWS_ENDPOINT_URL_S3, $AWS_ENDPOINT_URL or Amazon S3)")
	fs.StringVar(&f.s3.Region, "s3-region", "", "region of the bucket (default: $AWS_REGION, or ask the server)")
	fs.StringVar(&f.s3.CAFile, "s3-cacert", "", "verify the S3 server using this CA bundle (default: $AWS_CA_BUNDLE or the system's)")
	fs.BoolVar(&f.pathStyle, "s3-path-style", false, "put the bucket in the path, or with =false in the host name (default: the path, except at known cloud providers)")
	fs.BoolVar(&f.s3.InstanceCredentials, "s3-instance-credentials", false, "use the AWS role of the instance, container or pod instead of $AWS_ACCESS_KEY_ID or the shared credentials file")
	fs.DurationVar(&f.s3.RetryTimeout, "s3-retry-timeout", objstore.DefaultRetryTimeout, "how long to repeat a failing S3 request")
	fs.StringVar(&f.identityFile, "identity-file", "", "file with the age private key of an encrypted backup")
	if cmd.Name() == "backup" {
		fs.StringVar(&f.s3.SSE, "s3-sse", "", "ask the S3 server to encrypt each object: AES256 or aws:kms")
		fs.StringVar(&f.s3.KMSKey, "s3-sse-kms-key-id", "", "with --s3-sse aws:kms: the key to use (default: the server's)")
		fs.StringSliceVar(&f.recipients, "encrypt-to", nil, "encrypt to these age public keys, and to those of --identity-file")
		encryptTo := fs.Lookup("encrypt-to")
		encryptTo.Value, encryptTo.DefValue = recipientsFlag{encryptTo.Value}, "" // otherwise the help would show "[]"
	}
}

var urlScheme = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9+]*://`)

// open interprets a path or an s3:// URL. It neither reads nor writes the destination.
func (f *destinationFlags) open(location string) (d destination, err error) {
	if err := f.check(location); err != nil {
		return d, &config.UsageError{Msg: err.Error()}
	}
	if _, err := objstore.LoadKeys(f.recipients, ""); err != nil { // unlike an unreadable file, a usage error
		return d, usage(err)
	}
	if d.keys, err = objstore.LoadKeys(f.recipients, f.identityFile); err != nil {
		return d, err
	}
	if !strings.HasPrefix(location, objstore.S3Scheme) {
		d.store, d.dir = objstore.Dir(location), location
		d.location, err = filepath.Abs(location)
		return d, err
	}
	o := f.s3
	if f.cmd.Flags().Changed("s3-path-style") {
		o.PathStyle = &f.pathStyle
	}
	o.OnRetry = reportRetries(f.cmd.ErrOrStderr())
	bucket, err := objstore.NewS3(location, o)
	if errors.Is(err, objstore.ErrNoCredentials) {
		return d, fmt.Errorf("%w; to use an AWS role, pass --s3-instance-credentials", err)
	} else if _, wrong := errors.AsType[objstore.OptionError](err); wrong {
		return d, usage(err)
	} else if err != nil {
		return d, err
	}
	d.store, d.location = bucket, bucket.String()+" at "+bucket.Endpoint()
	return d, nil
}

// noteMissingParent says what a one-off backup assumes when it has more to make than its own directory.
func (d destination) noteMissingParent(out io.Writer) {
	if _, err := os.Stat(filepath.Dir(d.location)); d.dir != "" && errors.Is(err, os.ErrNotExist) {
		fmt.Fprintf(out, "%s does not exist; assuming that it is new. If it should be on a mounted volume, check the mount\n", filepath.Dir(d.location))
	}
}

func (f *destinationFlags) check(location string) (err error) {
	flags, scheme := f.cmd.Flags(), urlScheme.FindString(location)
	switch {
	case location == "":
		return errors.New("the path or URL is empty")
	case scheme != "" && scheme != objstore.S3Scheme:
		return fmt.Errorf("%s is not supported: name a path or s3://BUCKET/PREFIX", scheme)
	case f.s3.RetryTimeout < time.Second:
		return errors.New("--s3-retry-timeout must be at least 1s")
	}
	flags.Visit(func(fl *pflag.Flag) {
		// An unset shell variable must not turn encryption off, or send the data to Amazon.
		empty := fl.Value.String() == "" && (fl.Name == "identity-file" || fl.Name == "s3-endpoint" || strings.HasPrefix(fl.Name, "s3-sse"))
		if empty || fl.Name == "encrypt-to" && len(f.recipients) == 0 {
			err = fmt.Errorf("--%s is empty", fl.Name)
		} else if scheme == "" && strings.HasPrefix(fl.Name, "s3-") {
			err = fmt.Errorf("--%s needs an s3://BUCKET/PREFIX URL, and %q is a local path", fl.Name, location)
		}
	})
	return err
}

func reportRetries(out io.Writer) func(error) {
	limit := &rate.Sometimes{Interval: 10 * time.Second}
	return func(err error) { limit.Do(func() { fmt.Fprintf(out, "retrying an S3 request: %v\n", err) }) }
}

// explainKeys names the flag that would cure an error about encryption.
func explainKeys(err error) error {
	switch {
	case errors.Is(err, objstore.ErrKeyMissing):
		return fmt.Errorf("%w: pass the private key with --identity-file", err)
	case errors.Is(err, objstore.ErrNotEncrypted):
		return fmt.Errorf("%w: omit the key if you expect plain data; otherwise the object is damaged or was replaced", err)
	}
	return err
}
