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
	compressed    bool
	created   bool
	end    intactEnd // where the last whole batch ended when the file was opened
	torn   int64  // how many bytes followed
	repaired bool   // they are gone
}

// writeBufferSize is the size of one write. A batch of usual size is one write, so a killed process
// writes all of it or nothing.
const writeBufferSize = 1 << 20

// OpenFile opens a file for copies of events, or makes it. It returns an error if the file holds
// anything else, is damaged, or is in use by another process. It does not change a file that
// exists. Close removes a new file that has remained empty.
func OpenFile(path string) (*File, error) {
	before, err := os.Stat(path)
	if err == nil && !before.Mode().IsRegular() { // opening a pipe would block
		return nil, errNotRegular
	}
	f := &File{compressed: strings.HasSuffix(path, ".gz"), created: errors.Is(err, fs.ErrNotExist)}
	f.file, err = os.OpenFile(path, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return nil, withoutPath(err)
	}
	if err := f.lockAndCheck(); err != nil {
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
			return withoutPath(err)
		}
		return withoutPath(errors.Join(trial.Close(), os.Remove(trial.Name())))
	case err != nil:
		return withoutPath(err)
	case !info.Mode().IsRegular():
		return errNotRegular
	}
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return withoutPath(err)
	}
	f := &File{file: file, compressed: strings.HasSuffix(path, ".gz")}
	return errors.Join(f.findEnd(), f.Close())
}

var errNotRegular = errors.New("it is not a regular file")

func (f *File) lockAndCheck() error {
	if err := lockFile(f.file); err != nil {
		f.created = false // another process may have written to it
		return err
	}
	if err := f.checkNotMoved(); err != nil { // the process that had the lock has removed it
		f.created = false
		return err
	}
	if f.created {
		syncDirectory(filepath.Dir(f.file.Name()))
	}
	return f.findEnd()
}

// checkNotMoved returns an error if the file was moved or removed since it was opened.
func (f *File) checkNotMoved() error {
	opened, err := f.file.Stat()
	if err != nil {
		return withoutPath(err)
	}
	if named, err := os.Stat(f.file.Name()); err != nil || !os.SameFile(named, opened) {
		return errors.New("it was moved or removed meanwhile, try again")
	}
	return nil
}

// findEnd finds the end of the last whole batch.
func (f *File) findEnd() error {
	size, err := f.file.Seek(0, io.SeekEnd)
	if err != nil {
		return withoutPath(err)
	}
	find := checkPlain
	if f.compressed {
		find = checkGzip
	}
	f.end, err = find(f.file, size)
	f.torn = size - f.end.offset
	return err
}

// Torn is how many bytes of a half-written batch the file ended in when it was opened. The events
// of that batch were not deleted.
func (f *File) Torn() int64 { return f.torn }

// repair moves a half-written batch to PATH.torn, so that the next batch follows a whole one.
func (f *File) repair() error {
	if f.repaired {
		return nil
	}
	if f.torn > 0 {
		tornFile, err := os.OpenFile(f.file.Name()+".torn", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(tornFile, io.NewSectionReader(f.file, f.end.offset, f.torn))
		if err := errors.Join(err, tornFile.Sync(), tornFile.Close()); err != nil {
			return err
		}
		if err := f.file.Truncate(f.end.offset); err != nil {
			return withoutPath(err)
		}
	}
	if f.end.needsNewline {
		if _, err := f.file.WriteString("\n"); err != nil {
			return withoutPath(err)
		}
	}
	f.repaired = true
	return nil
}

// Copy is a [CopyFunc].
func (f *File) Copy(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if len(ids) == 0 {
		return nil
	}
	if err := f.repair(); err != nil {
		return err
	}
	whole, err := f.file.Seek(0, io.SeekEnd)
	if err != nil {
		return withoutPath(err)
	}
	err = f.append(ctx, tx, ids)
	if err == nil {
		err = errors.Join(f.file.Sync(), f.checkNotMoved())
	}
	if err != nil {
		return errors.Join(withoutPath(err), withoutPath(f.file.Truncate(whole)))
	}
	return nil
}

func (f *File) append(ctx context.Context, tx pgx.Tx, ids []int64) error {
	w := bufio.NewWriterSize(f.file, writeBufferSize)
	if !f.compressed {
		return errors.Join(writeLines(ctx, w, tx, ids), w.Flush())
	}
	zip := gzip.NewWriter(w)
	zip.Comment = gzipComment
	if err := writeLines(ctx, zip, tx, ids); err != nil {
		return err
	}
	if err := zip.Close(); err != nil {
		return err
	}
	if _, err := w.Write(batchTrailer); err != nil {
		return err
	}
	return w.Flush()
}

// Close closes the file.
func (f *File) Close() error {
	var err error
	if size, seekErr := f.file.Seek(0, io.SeekEnd); f.created && seekErr == nil && size == 0 && f.checkNotMoved() == nil {
		err = os.Remove(f.file.Name())
	}
	return withoutPath(errors.Join(err, f.file.Close()))
}

// withoutPath removes the path from an error of the file system: the caller knows it.
func withoutPath(err error) error {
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

// contentError refuses a file that holds something else.
func contentError(problem string, offset int64) error {
	return fmt.Errorf("it exists already and %s at byte %d: give another file", problem, offset)
}
