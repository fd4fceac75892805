// Package bench has the benchmarks behind the published figures. They compare ackafter with hand-written code and with other
// libraries, on the same servers and in turns. The ratios matter, not the absolute rates. README.md has the commands.
package bench
