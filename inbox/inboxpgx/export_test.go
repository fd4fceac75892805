package inboxpgx

// ReadFirst makes s expect replays in every batch.
func ReadFirst(s *Store) { s.replays.after = 0 }
