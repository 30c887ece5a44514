package sinks

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/secretfile"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/sink"
)

// parseStatuses reads the HTTP statuses of --webhook-permanent.
func parseStatuses(s string) ([]int, error) {
	list := []int{}
	if values.Word(s) == "none" {
		return list, nil
	}
	var errs []error
	for _, part := range values.List(s) {
		status, err := strconv.Atoi(part)
		if err != nil {
			return nil, fmt.Errorf("%s is not a list of HTTP statuses, such as 410,422, or none", cli.Quote(s))
		}
		errs = append(errs, sink.CheckPermanent(status))
		list = append(list, status)
	}
	return list, errors.Join(errs...)
}

// addHeaders parses a value of --webhook-header, which may have one header per line. Errors never
// quote a header value, because it may be secret.
func addHeaders(c *sink.WebhookConfig, text string) error {
	if c.Header == nil {
		c.Header = make(http.Header)
		c.HeaderFiles = make(map[string][]string)
	}
	for line := range strings.SplitSeq(strings.TrimSpace(text), "\n") {
		name, value, found := strings.Cut(line, ":")
		if !found {
			return errors.New("a header must look like 'X-Api-Key: …'")
		}
		value = strings.TrimSpace(value)
		file, inFile := strings.CutPrefix(value, "@")
		if inFile {
			content, err := secretfile.Read(file)
			if err != nil {
				return fmt.Errorf("the file after the @: %w", cli.WithoutPath(err))
			}
			value = content
		}
		if err := sink.CheckHeader(name, value); err != nil {
			return err
		}
		if inFile && secretfile.Regular(file) {
			c.HeaderFiles[name] = append(c.HeaderFiles[name], file)
		} else {
			c.Header.Add(name, value)
		}
	}
	return nil
}

// AddSecretFile appends name to files if it is a regular file. A pipe can be read only once, so its
// content is appended to secrets instead.
func AddSecretFile(files, secrets *[]string, name string) error {
	switch content, err := secretfile.Read(name); {
	case err != nil:
		return redact.FileError(err)
	case content == "":
		return fmt.Errorf("%s holds no secret", name)
	case secretfile.Regular(name):
		*files = append(*files, name)
	default:
		*secrets = append(*secrets, content)
	}
	return nil
}

// setTokenFile applies --webhook-token-file. A pipe can be read only once, so its token is cached.
func setTokenFile(c *sink.WebhookConfig, name string) error {
	c.Token = sink.TokenFile(name)
	token, err := c.Token(context.Background())
	if !secretfile.Regular(name) {
		c.Token = func(context.Context) (string, error) { return token, nil }
	}
	return cli.WithoutPath(err)
}
