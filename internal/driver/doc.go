// Package driver defines the store: the one interface through which consumers, endpoints, relays and the operator's tools
// reach the database. Packages inboxpgx and inboxsql implement it, and drivertest tests them against the rules in this
// package's comments. Package inbox exports the types that programs need.
//
// [Store] lists every method. It is composed of smaller interfaces, one for each subject, so that a background job can
// ask for only what it uses.
//
// Unless a comment says otherwise, the methods of a store may be called concurrently, return
// when their context is canceled, and use the database's clock.
package driver
