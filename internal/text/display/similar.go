package display

import "slices"

// OtherKeys returns the distinct keys of a search's rows, without the key that was searched for.
func OtherKeys[Row any](searched string, rows []Row, keyOf func(Row) string) (keys []string) {
	const maxStoredKey = 512 // A search returns a longer key in another form, which would look like another key.
	if len(searched) > maxStoredKey {
		return nil
	}
	for _, row := range rows {
		if key := keyOf(row); key != searched && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}
