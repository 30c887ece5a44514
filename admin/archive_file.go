package admin

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
)

// File writes copies of events to a file, in the format of [CopyLines], compressed if its name ends
// in .gz.
//
// Each batch is on the disk before its events are deleted. If a write fails, the half-written batch
// is cut off. If the process is killed, the next run moves the half-written batch to a file beside
// it, PATH.torn.
type File struct {
	file   *os.File
	zip    bool
	made   bool
	end    extent // where the last whole batch ended when the file was opened
	torn   int64  // how many bytes followed
	mended bool   // they are gone
}

// writeAtOnce is the size of one write. A batch of usual size is one write, so a killed process
// writes all of it or nothing.
const writeAtOnce = 1 << 20

// OpenFile opens a file for copies of events, or makes it. It returns an error if the file holds
// anything else, is damaged, or is in use by another process. It does not change a file that
// exists. Close removes a new file that has remained empty.
func OpenFile(path string) (*File, error) {
	before, err := os.Stat(path)
	if err == nil && !before.Mode().IsRegular() { // opening a pipe would block
		return nil, errNotRegular
	}
	f := &File{zip: strings.HasSuffix(path, ".gz"), made: errors.Is(err, fs.ErrNotExist)}
	f.file, err = os.OpenFile(path, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return nil, cause(err)
	}
	if err := f.begin(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// CheckFile returns the error that [OpenFile] would return, except that the file may be in use. It
// changes nothing.
func CheckFile(path string) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		trial, err := os.CreateTemp(filepath.Dir(path), ".outbox-")
		if err != nil {
			return cause(err)
		}
		return cause(errors.Join(trial.Close(), os.Remove(trial.Name())))
	case err != nil:
		return cause(err)
	case !info.Mode().IsRegular():
		return errNotRegular
	}
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return cause(err)
	}
	f := &File{file: file, zip: strings.HasSuffix(path, ".gz")}
	return errors.Join(f.look(), f.Close())
}

var errNotRegular = errors.New("it is not a regular file")

func (f *File) begin() error {
	if err := lockFile(f.file); err != nil {
		f.made = false // another process may have written to it
		return err
	}
	if err := f.inPlace(); err != nil { // the process that had the lock has removed it
		f.made = false
		return err
	}
	if f.made {
		syncDirectory(filepath.Dir(f.file.Name()))
	}
	return f.look()
}

// inPlace returns an error if the file was moved or removed since it was opened.
func (f *File) inPlace() error {
	opened, err := f.file.Stat()
	if err != nil {
		return cause(err)
	}
	if named, err := os.Stat(f.file.Name()); err != nil || !os.SameFile(named, opened) {
		return errors.New("it was moved or removed meanwhile, try again")
	}
	return nil
}

// look finds the end of the last whole batch.
func (f *File) look() error {
	size, err := f.file.Seek(0, io.SeekEnd)
	if err != nil {
		return cause(err)
	}
	find := wholeLines
	if f.zip {
		find = wholeMembers
	}
	f.end, err = find(f.file, size)
	f.torn = size - f.end.whole
	return err
}

// Torn is how many bytes of a half-written batch the file ended in when it was opened. The events
// of that batch were not deleted.
func (f *File) Torn() int64 { return f.torn }

// mend moves a half-written batch to PATH.torn, so that the next batch follows a whole one.
func (f *File) mend() error {
	if f.mended {
		return nil
	}
	if f.torn > 0 {
		aside, err := os.OpenFile(f.file.Name()+".torn", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(aside, io.NewSectionReader(f.file, f.end.whole, f.torn))
		if err := errors.Join(err, aside.Sync(), aside.Close()); err != nil {
			return err
		}
		if err := f.file.Truncate(f.end.whole); err != nil {
			return cause(err)
		}
	}
	if f.end.open {
		if _, err := f.file.WriteString("\n"); err != nil {
			return cause(err)
		}
	}
	f.mended = true
	return nil
}

// Copy is a [CopyFunc].
func (f *File) Copy(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if len(ids) == 0 {
		return nil
	}
	if err := f.mend(); err != nil {
		return err
	}
	whole, err := f.file.Seek(0, io.SeekEnd)
	if err != nil {
		return cause(err)
	}
	err = f.append(ctx, tx, ids)
	if err == nil {
		err = errors.Join(f.file.Sync(), f.inPlace())
	}
	if err != nil {
		return errors.Join(cause(err), cause(f.file.Truncate(whole)))
	}
	return nil
}

func (f *File) append(ctx context.Context, tx pgx.Tx, ids []int64) error {
	w := bufio.NewWriterSize(f.file, writeAtOnce)
	if !f.zip {
		return errors.Join(writeLines(ctx, w, tx, ids), w.Flush())
	}
	zip := gzip.NewWriter(w)
	zip.Comment = ours
	if err := writeLines(ctx, zip, tx, ids); err != nil {
		return err
	}
	if err := zip.Close(); err != nil {
		return err
	}
	if _, err := w.Write(seal); err != nil {
		return err
	}
	return w.Flush()
}

// Close closes the file.
func (f *File) Close() error {
	var err error
	if size, seekErr := f.file.Seek(0, io.SeekEnd); f.made && seekErr == nil && size == 0 && f.inPlace() == nil {
		err = os.Remove(f.file.Name())
	}
	return cause(errors.Join(err, f.file.Close()))
}

// cause removes the path from an error of the file system: the caller knows it.
func cause(err error) error {
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err
	}
	return err
}

// syncDirectory makes a new file survive a crash of the machine. Some systems cannot do that.
func syncDirectory(path string) {
	if dir, err := os.Open(path); err == nil {
		_ = dir.Sync()
		_ = dir.Close()
	}
}

// errForeign refuses a file that holds something else.
func errForeign(what string, at int64) error {
	return fmt.Errorf("it exists already and %s at byte %d: give another file", what, at)
}
