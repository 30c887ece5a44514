// Package member takes the locks that decide which replica works on which partitions.
package member
