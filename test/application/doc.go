// Package application tests the features that applications are written with, through package batontest:
// typed methods, tasks, messages, alarms and rooms.
package application
