package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"io"

	"github.com/ackafter/ackafter/inbox"
)

const createToRevert = `create table if not exists to_revert (tenant text, message_key text, primary key (tenant, message_key))`

// hasWrongWrite reports whether the message is in to_revert, and removes it from there if tx commits.
func hasWrongWrite(ctx context.Context, tx *sql.Tx, m *inbox.Message) (bool, error) {
	result, err := tx.ExecContext(ctx, `delete from to_revert where tenant = $1 and message_key = $2`, m.Tenant, m.StoredKey())
	if err != nil {
		return false, err
	}
	deleted, err := result.RowsAffected()
	return deleted == 1, err
}

// loadKeys adds the keys of a plan's file to to_revert.
func loadKeys(ctx context.Context, db *sql.DB, file io.Reader) error {
	for lines := json.NewDecoder(file); lines.More(); {
		var line struct {
			Tenant string `json:"tenant"`
			Key    string `json:"message_key"`
		}
		if err := lines.Decode(&line); err != nil {
			return err
		}
		if _, err := db.ExecContext(ctx, `insert into to_revert values ($1, $2) on conflict do nothing`, line.Tenant, line.Key); err != nil {
			return err
		}
	}
	return nil
}

// The same with the changes that the page names for MySQL.

const createToRevertOnMySQL = `create table if not exists to_revert (tenant varbinary(512), message_key varbinary(512), primary key (tenant, message_key))`

func hasWrongWriteOnMySQL(ctx context.Context, tx *sql.Tx, m *inbox.Message) (bool, error) {
	result, err := tx.ExecContext(ctx, `delete from to_revert where tenant = ? and message_key = ?`, m.Tenant, m.StoredKey())
	if err != nil {
		return false, err
	}
	deleted, err := result.RowsAffected()
	return deleted == 1, err
}

func loadKeysOnMySQL(ctx context.Context, db *sql.DB, file io.Reader) error {
	for lines := json.NewDecoder(file); lines.More(); {
		var line struct {
			Tenant string `json:"tenant"`
			Key    string `json:"message_key"`
		}
		if err := lines.Decode(&line); err != nil {
			return err
		}
		if _, err := db.ExecContext(ctx, `insert ignore into to_revert values (?, ?)`, line.Tenant, line.Key); err != nil {
			return err
		}
	}
	return nil
}
