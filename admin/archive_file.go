package admin

import (
	"context"
	"io"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin/internal/archivefile"
)

// File appends copies of events to a file, in the format of [CopyLines]. The file is compressed
// with gzip if its name ends in .gz. Open it with [OpenFile], and pass [File.Copy] to [Archive] or
// [Discard].
//
// Each batch is synced to disk before its events are deleted. If a write fails, the incomplete
// batch is truncated. If the process is killed, the next run moves the incomplete batch to a second
// file, PATH.torn.
type File struct {
	file archivefile.File
}

// OpenFile opens or creates a file for copies of events. It returns an error if the file contains
// anything else, is damaged, or is in use by another process. Opening does not modify an existing
// file.
func OpenFile(path string) (*File, error) {
	file, err := archivefile.Open(path)
	if err != nil {
		return nil, err
	}
	return &File{file: *file}, nil
}

// CheckFile returns the error that [OpenFile] would return, but accepts a file that is in use. It
// neither creates nor modifies the file.
func CheckFile(path string) error { return archivefile.Check(path) }

// Torn returns the length in bytes of the incomplete batch that the file ended with when it was
// opened, or 0. The events of that batch were not deleted.
func (f *File) Torn() int64 { return f.file.Torn() }

// Copy is a [CopyFunc] that appends the events to the file, and syncs it to disk.
func (f *File) Copy(ctx context.Context, tx pgx.Tx, ids []int64) error {
	if len(ids) == 0 {
		return nil
	}
	return f.file.Append(func(w io.Writer) error { return writeLines(ctx, w, tx, ids) })
}

// Close closes the file. It removes the file if [OpenFile] created it and it is still empty.
func (f *File) Close() error { return f.file.Close() }
