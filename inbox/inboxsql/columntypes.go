package inboxsql

import (
	sqldriver "database/sql/driver"
	"reflect"
)

// columnType is all that a driver can say about a column.
type columnType struct {
	scanType                         reflect.Type
	databaseType                     string
	length, precision, scale         int64
	nullable                         bool
	hasLength, hasScale, hasNullable bool
}

var unknownColumn = columnType{scanType: reflect.TypeFor[any]()}

// describeColumn asks a driver's rows about column i.
func describeColumn(rows sqldriver.Rows, i int) columnType {
	c := unknownColumn
	if r, ok := rows.(sqldriver.RowsColumnTypeScanType); ok {
		c.scanType = r.ColumnTypeScanType(i)
	}
	if r, ok := rows.(sqldriver.RowsColumnTypeDatabaseTypeName); ok {
		c.databaseType = r.ColumnTypeDatabaseTypeName(i)
	}
	if r, ok := rows.(sqldriver.RowsColumnTypeLength); ok {
		c.length, c.hasLength = r.ColumnTypeLength(i)
	}
	if r, ok := rows.(sqldriver.RowsColumnTypeNullable); ok {
		c.nullable, c.hasNullable = r.ColumnTypeNullable(i)
	}
	if r, ok := rows.(sqldriver.RowsColumnTypePrecisionScale); ok {
		c.precision, c.scale, c.hasScale = r.ColumnTypePrecisionScale(i)
	}
	return c
}

// columnTypes gives the rows that embed it the methods that describeColumn calls.
type columnTypes func(i int) columnType

func (of columnTypes) ColumnTypeScanType(i int) reflect.Type { return of(i).scanType }

func (of columnTypes) ColumnTypeDatabaseTypeName(i int) string { return of(i).databaseType }

func (of columnTypes) ColumnTypeLength(i int) (length int64, known bool) {
	c := of(i)
	return c.length, c.hasLength
}

func (of columnTypes) ColumnTypeNullable(i int) (nullable, known bool) {
	c := of(i)
	return c.nullable, c.hasNullable
}

func (of columnTypes) ColumnTypePrecisionScale(i int) (precision, scale int64, known bool) {
	c := of(i)
	return c.precision, c.scale, c.hasScale
}
