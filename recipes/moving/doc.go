// Package moving tests docs/moving.md. Its folders before and after hold one service without and with ackafter.
package moving
