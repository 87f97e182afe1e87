module example.com/my-plugin

go 1.27

require millstream v0.0.0

replace millstream => ./millstream-sdk
