package words

// EditDistance counts the insertions, deletions, replacements and swaps of neighbours that turn a
// into b.
func EditDistance(a, b string) int {
	var before, above []int // the two previous rows of the distance matrix
	for i := range len(a) + 1 {
		row := make([]int, len(b)+1)
		for j := range row {
			switch {
			case i == 0 || j == 0:
				row[j] = i + j
			case a[i-1] == b[j-1]:
				row[j] = above[j-1]
			case i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]:
				row[j] = 1 + min(before[j-2], above[j], row[j-1])
			default:
				row[j] = 1 + min(above[j-1], above[j], row[j-1])
			}
		}
		before = above
		above = row
	}
	return above[len(b)]
}
