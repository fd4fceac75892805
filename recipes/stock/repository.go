// Package stock is the service of docs/moving.md: GORM, a serial RabbitMQ loop, no event ids and no dedupe table.
// before.go and after.go share the repository in this file.
package stock

import (
	"context"
	"errors"

	"gorm.io/gorm"
)

// Movement is a message, and a row of the journal.
type Movement struct {
	SKU       string `json:"sku"`
	ScannedAt string `json:"scannedAt"`
	Change    int    `json:"change"`
	Left      int    `json:"-"`
}

// Level is the stock of an article.
type Level struct {
	SKU   string `gorm:"primaryKey"`
	Count int
}

// Repository holds the pool. It is correct only if one movement is applied at a time.
type Repository struct{ DB *gorm.DB }

// Apply changes a level, unless that would make it negative.
func (r Repository) Apply(ctx context.Context, m Movement) error {
	db := r.DB.WithContext(ctx)
	var level Level
	if err := db.FirstOrInit(&level, Level{SKU: m.SKU}).Error; err != nil {
		return err
	}
	level.Count += m.Change
	if level.Count < 0 {
		return errors.New("not enough stock")
	}
	if err := db.Save(&level).Error; err != nil {
		return err
	}
	m.Left = level.Count
	return db.Create(&m).Error
}
