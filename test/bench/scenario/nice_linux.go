package main

import (
	"os"
	"strconv"
	"syscall"
)

// setProcessNice sets the niceness of all threads of this process. Threads that start later inherit
// it.
func setProcessNice(nice int) error {
	for range 2 { // twice, because a thread that was not changed yet may have started another
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		for _, t := range threads {
			if id, err := strconv.Atoi(t.Name()); err == nil {
				if err := syscall.Setpriority(syscall.PRIO_PROCESS, id, nice); err != nil && err != syscall.ESRCH {
					return err
				}
			}
		}
	}
	return nil
}
