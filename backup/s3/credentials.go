package s3

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// roleTimeout bounds a request for the credentials of a role. Outside of a cloud it gets no response.
const roleTimeout = 3 * time.Second

// credentialsError says why each source has no credentials. It wraps none of these errors, so that a missing file of
// credentials is not taken for a missing object.
type credentialsError struct {
	reasons []string
	// isRenewal is set if there were credentials before.
	isRenewal bool
}

func (e credentialsError) Error() string {
	return "no credentials for the bucket (" + strings.Join(e.reasons, "; ") + ")"
}

// credentialChain takes the credentials of the first source that has any. Unlike credentials.Chain, it fails if no source
// has any, so that no request is sent unsigned.
type credentialChain struct {
	current credentials.Provider
}

func (c *credentialChain) IsExpired() bool { return c.current == nil || c.current.IsExpired() }

func (c *credentialChain) Retrieve() (credentials.Value, error) {
	return c.RetrieveWithCredContext(nil)
}

func (c *credentialChain) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	failure := credentialsError{isRenewal: c.current != nil}
	for _, source := range []struct {
		name     string
		provider credentials.Provider
	}{
		{"AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", &credentials.EnvAWS{}},
		{"the file of credentials", &profile{}},
		{"the role", &credentials.IAM{Client: &http.Client{Timeout: roleTimeout}}},
	} {
		value, err := source.provider.RetrieveWithCredContext(cc)
		if err == nil && (value.AccessKeyID == "" || value.SecretAccessKey == "") {
			err = errors.New("the key or its secret is not set")
		}
		if err == nil {
			c.current = source.provider
			return value, nil
		}
		failure.reasons = append(failure.reasons, fmt.Sprintf("%s: %v", source.name, err))
	}
	return credentials.Value{}, failure
}

// profile reads the file of credentials. It hides the errors of the parser, which quote the file's lines.
type profile struct{ credentials.FileAWSCredentials }

func (p *profile) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	// Without a file name, minio-go would also read ~/.aws/config.
	p.Filename = os.Getenv("AWS_SHARED_CREDENTIALS_FILE")
	if p.Filename == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return credentials.Value{}, err
		}
		p.Filename = filepath.Join(home, ".aws", "credentials")
	}
	p.Profile = cmp.Or(os.Getenv("AWS_PROFILE"), "default")
	value, err := p.FileAWSCredentials.RetrieveWithCredContext(cc)
	switch {
	case err == nil, errors.As(err, new(*fs.PathError)):
	case errors.As(err, new(*exec.Error)), errors.As(err, new(*exec.ExitError)):
		err = fmt.Errorf("credential_process: %w", err)
	default:
		err = fmt.Errorf("%s is malformed, or has no usable profile %q", p.Filename, p.Profile)
	}
	return value, err
}
