module example

go 1.27.0

require berth v0.0.0

// The unpacked berth-go-VERSION.zip.
replace berth => ./berth-go
