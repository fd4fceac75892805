package replay

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/replay/file"
)

// KeyFile is the content of a file of "replay plan --keys". It ties the steps of a repair together.
type KeyFile struct {
	Consumer string
	// Sum is the file's SHA-256, in hexadecimal.
	Sum string

	keys []*listedKey // each once, in the order of their first lines
}

// listedKey is a key that a plan has selected, or may select.
type listedKey struct {
	file.KeyLine
	// row is what the inbox has stored. Only a plan has it.
	row *inbox.Record
	// isFound: its message was read. hasOtherBody: another message was read in its place, or with its key.
	isFound, hasOtherBody bool
}

type keyName struct{ tenant, storedKey string }

func (k *listedKey) name() keyName { return keyName{k.Tenant, column.StoredKey(k.MessageKey)} }

// ReadKeyFile reads a whole file, so that a bad line changes nothing. The path "-" is stdin. If consumer is not empty, all
// lines must have it. If tenant is not empty, the lines of other tenants are left out.
func ReadKeyFile(path string, stdin io.Reader, consumer, tenant string) (*KeyFile, error) {
	input := stdin
	if path != "-" {
		opened, err := os.Open(path) //nolint:gosec // The path is the operator's own.
		if err != nil {
			return nil, fmt.Errorf("open the file: %w", err)
		}
		defer func() { _ = opened.Close() }()
		input = opened
	}
	f := &KeyFile{Consumer: consumer}
	byName := map[keyName]*listedKey{}
	hash := sha256.New()
	err := file.ReadKeys(io.TeeReader(input, hash), func(line file.KeyLine) error {
		f.Consumer = cmp.Or(f.Consumer, line.Consumer)
		if line.Consumer != f.Consumer {
			return fmt.Errorf("is for the consumer %q, not %q", line.Consumer, f.Consumer)
		}
		if tenant == "" || tenant == line.Tenant {
			f.add(&listedKey{KeyLine: line}, byName)
		}
		return nil
	})
	f.Sum = hex.EncodeToString(hash.Sum(nil))
	return f, err
}

// add keeps the latest handling of a key, because the files of several plans may have been joined.
func (f *KeyFile) add(k *listedKey, byName map[keyName]*listedKey) {
	earlier := byName[k.name()]
	switch {
	case earlier == nil:
		byName[k.name()] = k
		f.keys = append(f.keys, k)
	case k.HandledAt.After(earlier.HandledAt):
		*earlier = *k
	}
}

// Len returns the number of keys.
func (f *KeyFile) Len() int { return len(f.keys) }

// keyOutput is where a plan writes its keys. A nil keyOutput writes nothing.
type keyOutput struct {
	to   io.Writer
	file *wholeFile // nil for standard output
}

// openKeyOutput fails at once for a file that exists or cannot be created.
func openKeyOutput(path string, stdout io.Writer) (*keyOutput, error) {
	switch path {
	case "":
		return nil, nil
	case "-":
		return &keyOutput{to: stdout}, nil
	}
	f, err := createWholeFile(path)
	if err != nil {
		return nil, fmt.Errorf("create the file of --keys: %w", err)
	}
	return &keyOutput{to: f, file: f}, nil
}

// writePlan gives the keys the id of a new plan, and writes them.
func (o *keyOutput) writePlan(keys []*listedKey) error {
	const idLength = 12
	plan := rand.Text()[:idLength]
	for _, k := range keys {
		k.Plan = plan
	}
	return o.write(keys)
}

func (o *keyOutput) write(keys []*listedKey) error {
	if o == nil {
		return nil
	}
	buffer := bufio.NewWriter(o.to)
	encoder := cli.NewJSONEncoder(buffer)
	var err error
	for _, k := range keys {
		err = cmp.Or(err, encoder.Encode(k.KeyLine))
	}
	if err = cmp.Or(err, buffer.Flush()); err == nil && o.file != nil {
		err = o.file.commit()
	}
	if err != nil {
		return fmt.Errorf("write the keys: %w", err)
	}
	return nil
}

// close leaves no file behind unless write has succeeded.
func (o *keyOutput) close() {
	if o != nil && o.file != nil {
		o.file.discard()
	}
}
