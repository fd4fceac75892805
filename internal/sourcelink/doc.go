// Package sourcelink has what the shipped sources and their callers tell each other beyond the interfaces of package broker.
// Most of it travels in the context of a call, because users wrap sources, and a wrapper passes its context on.
package sourcelink
