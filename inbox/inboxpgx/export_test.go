package inboxpgx

// ReadFirst makes s expect replays in every batch.
func ReadFirst(s *Store) { s.duplicates.after = 0 }
