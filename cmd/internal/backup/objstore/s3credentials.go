package objstore

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// findCredentials never falls back to a metadata service or to anonymous access.
func findCredentials(instance bool) (*credentials.Credentials, error) {
	if instance {
		return credentials.NewIAM(""), nil
	}
	id, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	if (id == "") != (secret == "") {
		return nil, errors.New("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set together")
	}
	if id != "" {
		return credentials.NewStaticV4(id, secret, os.Getenv("AWS_SESSION_TOKEN")), nil
	}
	c := credentials.New(&profile{})
	_, err := c.GetWithContext(nil)
	return c, err
}

// ErrNoCredentials reports that neither the environment nor the shared files have credentials.
var ErrNoCredentials = errors.New("no S3 credentials")

// profile reads AWS's shared files. It replaces the parser's errors, which quote lines that may have secrets.
type profile struct{ credentials.FileAWSCredentials }

func (p *profile) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := p.FileAWSCredentials.RetrieveWithCredContext(cc)
	if err != nil || v.AccessKeyID == "" {
		return v, fmt.Errorf("%w: AWS_ACCESS_KEY_ID is not set, and profile %q in %s is missing, malformed or expired", ErrNoCredentials,
			cmp.Or(os.Getenv("AWS_PROFILE"), "default"), cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), "~/.aws/credentials"))
	}
	return v, nil
}
