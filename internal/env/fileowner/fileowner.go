// Package fileowner gives the files that root creates to the owner of their directory. A node usually runs
// as its own user, and must be able to read what an operator's command has written under sudo.
//
// Nothing changes if the process is not root, or if the directory belongs to root. A file system that
// refuses to change owners causes no error, because the files are complete in any case.
package fileowner

import (
	"io/fs"
	"os"
	"path/filepath"
)

// foreignOwner returns the user and group of path. ok is set if this process is root and that user is not.
func foreignOwner(path string) (uid, gid int, ok bool) {
	if os.Geteuid() != 0 {
		return 0, 0, false
	}
	info, err := os.Stat(path)
	if err != nil {
		return 0, 0, false
	}
	uid, gid = ownerOf(info)
	return uid, gid, uid != 0
}

// Inherit gives a new file the owner of its directory.
func Inherit(f *os.File) {
	if uid, gid, ok := foreignOwner(filepath.Dir(f.Name())); ok {
		_ = f.Chown(uid, gid)
	}
}

// Copy gives the file at path the owner of the file at from, if that exists.
func Copy(path, from string) {
	if uid, gid, ok := foreignOwner(from); ok {
		_ = os.Lchown(path, uid, gid)
	}
}

// MkdirAll is [os.MkdirAll], except that each new directory gets the owner of its parent.
func MkdirAll(dir string, perm fs.FileMode) error {
	parent := filepath.Dir(filepath.Clean(dir))
	if _, err := os.Lstat(dir); !os.IsNotExist(err) || parent == dir {
		return os.MkdirAll(dir, perm)
	}
	if err := MkdirAll(parent, perm); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, perm); err != nil {
		return err
	}
	Copy(dir, parent)
	return nil
}

// InheritAll gives everything below dir the owner of dir. It follows no symbolic link.
func InheritAll(dir string) {
	uid, gid, ok := foreignOwner(dir)
	if !ok {
		return
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return
	}
	defer root.Close()
	_ = fs.WalkDir(root.FS(), ".", func(name string, _ fs.DirEntry, _ error) error {
		_ = root.Lchown(name, uid, gid)
		return nil
	})
}
