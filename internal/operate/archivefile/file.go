// Package archivefile appends batches of events to a file, and recovers from interrupted writes.
// The events are deleted from the database afterwards, so the file may be their only copy.
//
// A file holds one JSON object per line, and is compressed with gzip if its name ends in .gz. A
// process that is killed while writing can leave an incomplete batch at the end: a torn tail. The
// next writer moves that tail to PATH.torn before it appends.
package archivefile

import (
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
)

// File is an archive file that is open for appending. It is not safe for concurrent use.
type File struct {
	file       *os.File
	compressed bool
	created    bool      // Open created the file
	end        intactEnd // where the intact data ended when the file was opened
	torn       int64     // the length of the torn tail after end, in bytes
	repaired   bool      // repair has succeeded
}

// writeBufferSize is large enough that a typical batch needs only one write call. A killed process
// then writes either the whole batch or nothing.
const writeBufferSize = 1 << 20

// Open opens or creates the file at path, and locks it. It returns an error if the file contains
// anything but events, is damaged, or is locked by another process. It does not modify an existing
// file.
func Open(path string) (*File, error) {
	before, err := os.Stat(path)
	if err == nil && !before.Mode().IsRegular() { // Opening a named pipe would block.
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

// Check returns the error that [Open] would return, but ignores another process's lock. It leaves
// the file unchanged, and does not create it.
func Check(path string) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		// Test whether the directory is writable.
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

// lockAndCheck locks the newly opened file, and validates its content.
func (f *File) lockAndCheck() error {
	if err := lockFile(f.file); err != nil {
		// Another process may be writing to the file, so Close must not remove it.
		f.created = false
		return err
	}
	// The previous holder of the lock may have removed the file.
	if err := f.checkNotMoved(); err != nil {
		f.created = false
		return err
	}
	if err := syncDirectory(f.file.Name()); err != nil {
		return withoutPath(err)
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

// findEnd validates the content, and sets f.end and f.torn.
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

// Torn returns the length in bytes of the torn tail that the file had when it was opened.
func (f *File) Torn() int64 { return f.torn }

// repair moves a torn tail to PATH.torn and adds a missing final newline, so that the next batch
// follows intact data.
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
		if err := f.truncate(f.end.offset); err != nil {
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

// truncate shortens the file. Windows refuses that on a handle that appends, so it takes a second
// handle there. O_APPEND must stay, because the file has no lock on Windows.
func (f *File) truncate(size int64) error {
	err := f.file.Truncate(size)
	if err == nil || f.checkNotMoved() != nil {
		return err
	}
	return os.Truncate(f.file.Name(), size)
}

// append adds one batch, whose lines are produced by write, and syncs the file to disk. If that
// fails, it truncates the file to the start of the batch.
func (f *File) append(write func(io.Writer) error) error {
	if err := f.repair(); err != nil {
		return err
	}
	start, err := f.file.Seek(0, io.SeekEnd)
	if err != nil {
		return withoutPath(err)
	}

	err = f.writeBatch(write)
	if err == nil {
		err = errors.Join(f.file.Sync(), f.checkNotMoved())
	}
	if err != nil {
		truncateErr := f.truncate(start)
		return errors.Join(withoutPath(err), withoutPath(truncateErr))
	}
	return nil
}

// writeBatch writes a batch as plain text, or as one gzip member followed by batchTrailer.
func (f *File) writeBatch(write func(io.Writer) error) error {
	w := bufio.NewWriterSize(f.file, writeBufferSize)
	if !f.compressed {
		return errors.Join(write(w), w.Flush())
	}

	zip := gzip.NewWriter(w)
	zip.Comment = gzipComment
	if err := write(zip); err != nil {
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

// Close closes the file and releases its lock. It removes the file if Open created it and it is
// still empty.
func (f *File) Close() error {
	var err error
	size, seekErr := f.file.Seek(0, io.SeekEnd)
	if f.created && seekErr == nil && size == 0 && f.checkNotMoved() == nil {
		err = os.Remove(f.file.Name())
	}
	unlockFile(f.file)
	closeErr := f.file.Close()
	if err != nil && runtime.GOOS == "windows" { // It removes no file that is open.
		err = os.Remove(f.file.Name())
	}
	return withoutPath(errors.Join(err, closeErr))
}

// withoutPath strips the path from a file system error, because the caller already knows it.
func withoutPath(err error) error {
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err
	}
	return err
}

// syncDirectory makes the file's directory entry survive a machine crash, even if another program
// has just created it. Windows and some file systems cannot sync a directory, and need not.
func syncDirectory(file string) error {
	file, err := filepath.EvalSymlinks(file)
	if err != nil || runtime.GOOS == "windows" {
		return err
	}
	dir, err := os.Open(filepath.Dir(file))
	if err != nil {
		return fmt.Errorf("its directory cannot be synced: %w", withoutPath(err))
	}
	defer dir.Close()
	err = dir.Sync()
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) {
		return nil
	}
	return err
}

// contentError returns the error for a file that has unexpected content at offset.
func contentError(problem string, offset int64) error {
	return fmt.Errorf("it exists already and %s at byte %d: give another file", problem, offset)
}
