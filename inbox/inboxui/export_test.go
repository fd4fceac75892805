package inboxui

import "maps"

// ViewNames yields the values of the parameter "view".
var ViewNames = maps.Keys(views)
