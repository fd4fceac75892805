package replay

import (
	"cmp"
	"fmt"
	"os"
)

// wholeFile is a new file that gets its name only when it is complete. So a killed command leaves nothing that
// could pass for its result, and can be repeated.
type wholeFile struct {
	*os.File
	path string
}

// createWholeFile returns an error if the path exists. Only the file's owner can read it.
func createWholeFile(path string) (*wholeFile, error) {
	if err := requireNew(path); err != nil {
		return nil, err
	}
	partial := path + ".partial"
	_ = os.Remove(partial)                                                   // A killed command has left it, or else the next call says what is wrong.
	f, err := os.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) //nolint:gosec // The path is the operator's own.
	if err != nil {
		return nil, err
	}
	return &wholeFile{File: f, path: path}, nil
}

func requireNew(path string) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%s exists, and is never overwritten", path)
	}
	return nil
}

func (f *wholeFile) commit() error {
	if err := cmp.Or(f.Sync(), f.checkOwn(), f.Close(), requireNew(f.path)); err != nil {
		return err
	}
	return os.Rename(f.Name(), f.path)
}

func (f *wholeFile) checkOwn() error {
	own, err := f.Stat()
	if err != nil {
		return err
	}
	if named, err := os.Lstat(f.Name()); err != nil || !os.SameFile(own, named) {
		return fmt.Errorf("another command writes %s", f.path)
	}
	return nil
}

// discard does nothing after a commit.
func (f *wholeFile) discard() {
	if f.checkOwn() == nil {
		_ = os.Remove(f.Name())
	}
	_ = f.Close()
}
